// Tests of the requests and results of the SQL screen.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { SqlResult } from "../../api/generated";
import { findRangeParameters, sqlRequest, toSqlTables } from "../../api/sql";
import { toResultChart } from "./chart";
import { EXAMPLES, previewQuery } from "./examples";
import { cellText, toExplainQuery, toTraceId } from "./results";

/** Builds a result from columns such as `time:timestamp`. */
function result(columns: string, ...rows: unknown[][]): SqlResult {
  const pairs = columns.split(" ").map((column) => column.split(":"));
  const stats = { scannedBytes: 0, scannedRows: 0, seconds: 0, transferredBytes: 0 };
  return { columns: pairs.map(([name = "", type = ""]) => ({ name, type })), rows, stats, truncated: false };
}

const at = (seconds: number): string => new Date(seconds * 1000).toISOString();

test("only the range parameters outside strings and comments are bound", () => {
  const query = `SELECT '$start', "$start", $started, $$ $start $$ /* $start */ -- $start\nWHERE time<$end`;
  assert.deepEqual(sqlRequest(query, { startMs: 0, endMs: 1500 }).params, {
    query,
    param_end: "1970-01-01T00:00:01.500Z",
  });
  for (const example of EXAMPLES) assert.deepEqual(findRangeParameters(example.query), ["start", "end"]);
});

test("previews quote table names and filter by time if possible", () => {
  const tables = toSqlTables([
    ["public", "logs", "time", 'Timestamp(ns, "+00:00")'],
    ["tables", 'My"Owners', "time", "Utf8View"],
  ]);
  assert.deepEqual(tables.map(previewQuery), [
    "SELECT *\nFROM logs\nWHERE time BETWEEN $start AND $end\nLIMIT 100",
    'SELECT *\nFROM tables."My""Owners"\nLIMIT 100',
  ]);
});

test("Explain does not repeat the keyword", () => {
  assert.equal(toExplainQuery("SELECT 1"), "EXPLAIN SELECT 1");
  assert.equal(toExplainQuery("-- a\nexplain SELECT 1"), "-- a\nexplain SELECT 1");
});

test("only timestamp columns are converted to the time zone", () => {
  const time = "2026-01-01T00:00:00.000000001Z";
  assert.equal(
    cellText({ name: "a", type: "timestamp" }, time, "Europe/Paris"),
    "2026-01-01 01:00:00.000000001",
  );
  assert.equal(cellText({ name: "a", type: "text" }, time, "Europe/Paris"), time);
});

test("only trace IDs in trace ID columns become links", () => {
  const id = "5b8efff798038103d269b633813fc60c";
  assert.equal(toTraceId({ name: "l.trace_id", type: "text" }, id), id);
  assert.equal(toTraceId({ name: "span_id", type: "text" }, id), undefined);
  assert.equal(toTraceId({ name: "trace_id", type: "text" }, "javascript:alert(1)"), undefined);
});

test("a chart has a sorted series per label, and the step of sparse buckets", () => {
  const rows = [
    [at(300), "error", 3],
    [at(0), "error", "1"],
    [at(120), null, 2],
    [at(180), "error", null],
  ];
  const chart = toResultChart(result("minute:timestamp level:text lines:integer", ...rows));
  assert.deepEqual(
    chart?.series.map(({ name, points }) => `${name}: ${points.join(" ")}`),
    ["error: 0,1 300000,3", "NULL: 120000,2"],
  );
  assert.deepEqual([chart?.range, chart?.stepMs], [{ startMs: 0, endMs: 300_000 }, 60_000]);
});

test("raw samples get the step of their interval", () => {
  const chart = toResultChart(result("time:timestamp value:float", [at(0), 1], [at(15.25), 1], [at(30), 1]));
  assert.equal(chart?.stepMs, 14_750);
});

test("rows that are not time series get no chart", () => {
  const manySeries = Array.from({ length: 202 }, (_, index) => [at(index), String(index % 101), 1]);
  for (const data of [
    result("a:text b:integer", ["x", 1], ["x", 2]),
    result("time:timestamp time_ns:integer", [at(0), 0], [at(1), 1e9]),
    result("time:timestamp id:text value:float", [at(0), "a", 1], [at(1), "b", 1]),
    result("time:timestamp value:float", [at(0), 1], [at(1), 1], [at(1), 2]),
    result("time:timestamp id:text value:float", ...manySeries),
  ]) {
    assert.equal(toResultChart(data), undefined);
  }
});
