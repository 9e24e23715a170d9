// Tests of what LogQL, TraceQL, SQL and profile queries suggest at the cursor, which `§` marks.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { ApiRequest } from "../../api/client";
import { SCHEMA_REQUEST } from "../../api/sql";
import { readCursor } from "./cursor";
import * as logql from "./logql";
import * as pyroscope from "./pyroscope";
import * as sql from "./sql";
import * as traceql from "./traceql";

/** The responses by the end of the path and the query parameter. */
const RESPONSES: Record<string, unknown> = {
  "labels ": ["app"],
  "profiles/types ": [{ id: "a:b:c::" }],
  "profiles/labels ": ["pod"],
  'profiles/label/pod/values {app="a"}': ["a-1"],
  'label/env/values {app="a"}': ['pr"od'],
  'detected_fields {app="a"} | json': { fields: [{ label: "status" }] },
  'detected_field/status/values {app="a"} | json': { values: ["500"] },
  "tags ": { scopes: [{ name: "span", tags: ["http.route", "a b"] }] },
  "tag/span.code/values { .a = 1 && }": { tagValues: [{ type: "int", value: "500" }] },
  "tag/name/values ": { tagValues: [{ type: "string", value: "GET /" }] },
  [`sql ${SCHEMA_REQUEST.params?.query}`]: {
    rows: [
      ["public", "logs", "line", "Utf8View"],
      ["tables", "owners", "Team", "Utf8View"],
    ],
  },
};

async function lookup<T>({ path, params }: ApiRequest): Promise<T> {
  return RESPONSES[`${path.replace(/^.*\/(v1|search)\//, "")} ${params?.query ?? params?.q ?? ""}`] as T;
}

async function check(
  language: "logql" | "traceql" | "sql" | "pyroscope",
  cases: [string, string | undefined][],
): Promise<void> {
  for (const [text, expected] of cases) {
    const cursor = readCursor(language, text.replace("§", ""), text.indexOf("§"));
    const suggestions = await { logql, traceql, sql, pyroscope }[language].suggest(cursor, lookup);
    const inserted = suggestions.map(({ label, insert = label }) => insert);
    assert.ok(expected ? inserted.includes(expected) : inserted.length === 0, `${text}: ${inserted}`);
  }
}

test("LogQL suggestions depend on the cursor", () =>
  check("logql", [
    ["{§}", "app"],
    ['{app="a", env="p§"}', '"pr\\"od"'],
    ['{app="a"§}', undefined],
    ['{app="a"} | js§', "json"],
    ['{app="a"} | json | st§', "status"],
    ['{app="a"} | json | status=§', '"500"'],
    ['{app="a"} | json != "§"', undefined],
    ['{app="a"} |= "{ | §"', undefined],
    ['rate({app="a"} | json | unwrap §', "status"],
    ['sum(rate({app="a"} | json [5m])) by (§)', "status"],
    ["sum(ra§", "rate()"],
  ]));

test("profile query suggestions depend on the cursor", () =>
  check("pyroscope", [
    ["a:§", "a:b:c::"],
    ["a:b:c::{§}", "pod"],
    ['a:b:c::{app="a", pod=§}', '"a-1"'],
    ["a:b:c::{} §", undefined],
  ]));

test("TraceQL suggestions depend on the cursor", () =>
  check("traceql", [
    ["{ § }", "resource."],
    ["{ span.§ }", 'span."a b"'],
    ["{ parent.§ }", "parent.span.http.route"],
    ["{ .a = 1 && span:st§", "span:startTime"],
    ["{ .a = 1 && span.code = § }", "500"],
    ['{ name = "G§" }', '"GET /"'],
    ["{ status = § }", "error"],
    ["{ duration > § }", undefined],
    ["{ some(§) }", "event"],
    ["{} | ra§", "rate()"],
    ["{} | rate() by(§)", "span.http.route"],
  ]));

test("SQL suggestions depend on the cursor", () =>
  check("sql", [
    ["sel§", "SELECT"],
    ["SELECT li§ FROM logs", "line"],
    ["SELECT o.§ FROM tables.owners o", '"Team"'],
    ["SELECT * from §", "tables.owners"],
    ["SELECT * FROM logs JOIN tables.o§", "owners"],
    ["SELECT * FROM logs WHERE time > $s§", "$start"],
    ["SELECT 'li§'", undefined],
  ]));
