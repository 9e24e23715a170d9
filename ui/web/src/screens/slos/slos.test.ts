// Tests the form and the figures of SLOs.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  describeCoverage,
  formatCompliance,
  NEW_SLO_FIELDS,
  type SloFields,
  suggestName,
  toSloDefinition,
  toSloFields,
  validateSlo,
} from "./slos";

const FIELDS = { ...NEW_SLO_FIELDS, service: "Web", endpoint: "GET /cart/{id}" };

test("the suggested name is valid and unused", () => {
  assert.equal(suggestName({ ...FIELDS, latency_threshold: "1s" }, []), "web-get-cart-id-latency");
  assert.equal(suggestName(FIELDS, ["web-get-cart-id-availability"]), "web-get-cart-id-availability-2");
  assert.equal(suggestName({ ...NEW_SLO_FIELDS, service: "支付" }, []), "availability");
});

test("editing keeps a definition, and changing its source drops the hidden fields", () => {
  const definition = { objective: 99.95, period: "7d", service: "web", bad_query: "a", total_query: "b" };
  const fields = toSloFields({ name: "web", definition });
  const toJson = (edited: SloFields): unknown => JSON.parse(JSON.stringify(toSloDefinition(edited)));

  assert.deepEqual(toJson({ ...fields, endpoint: "hidden" }), definition);
  assert.deepEqual(toJson({ ...fields, source: "service" }), {
    objective: 99.95,
    period: "7d",
    service: "web",
  });
});

test("invalid fields have errors", () => {
  for (const [name, value] of [
    ["name", "taken"],
    ["name", ".."],
    ["objective", "0.999"],
    ["objective", "100"],
    ["objective", "99,9"],
    ["period", "30"],
    ["service", " "],
    ["latency_threshold", "300"],
  ] as const) {
    assert.equal(validateSlo(FIELDS, ["taken"])[name], undefined, name);
    assert.ok(validateSlo({ ...FIELDS, [name]: value }, ["taken"])[name], `${name} ${value}`);
  }
});

test("compliance is never rounded up", () => {
  assert.deepEqual([99.89999, 99.9, 99.99999, 100].map(formatCompliance), [
    "99.899%",
    "99.9%",
    "99.999%",
    "100%",
  ]);
});

test("the figures state how much of the period has data", () => {
  const period = { start: 0, end: 30 * 86_400 };
  const check = (seconds: number, expected: string): void =>
    assert.equal(describeCoverage({ period, covered: { start: 0, end: seconds } }, "30d"), expected);
  check(period.end - 3600, "In the last 30d");
  check(5400, "From 90 min of data, not the full 30d");
  assert.equal(describeCoverage({ period }, "30d"), "No data in the last 30d");
});
