// Tests the queries and the series of service traffic.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { TimeSeries } from "../../api/series";
import { findSharedNames, groupTraffic, namesCondition, serviceCondition, trafficQueries } from "./traffic";

function series(status: string, ...values: number[]): TimeSeries {
  return { labels: { status }, points: values.map((value, index) => [(index + 1) * 10, value]) };
}

test("steps without requests have no ratio or latency, and the step in progress is left out", () => {
  const results = {
    rate: [series("unset", 3, 0, 1), series("error", 1, 0, 0)],
    p95: [series("", 0.2, 0, 0.1)],
  };
  assert.deepEqual(groupTraffic(results, () => "", 25).get(""), {
    rate: [
      [10, 4],
      [20, 0],
    ],
    errorRatio: [[10, 0.25]],
    p95: [[10, 0.2]],
  });
});

test("a service whose only requests are in the step in progress shows that step", () => {
  const traffic = groupTraffic({ rate: [series("error", 0, 2)], p95: [] }, () => "", 15).get("");
  assert.deepEqual(traffic?.errorRatio, [[15, 1]]);
});

test("only the latency query asks for precise buckets", () => {
  const { rate, p95 } = trafficQueries("true", ["name"]);
  assert.match(rate, /with \(exemplars=false\)$/);
  assert.match(p95, /with \(exemplars=false, precise=true\)$/);
});

test("only services with spans share a name", () => {
  const shared = findSharedNames([
    { service: "cart", environment: "a", signals: ["traces"] },
    { service: "cart", environment: "b", signals: ["traces"] },
    { service: "shop", environment: "a", signals: ["traces"] },
    { service: "shop", signals: ["logs"] },
  ]);
  assert.deepEqual([...shared], ["cart"]);
});

test("conditions escape names, and use only the name if it is unique", () => {
  assert.equal(namesCondition(['b"', "a.b"]), String.raw`resource.service.name =~ "a\\.b|b\""`);
  const id = { service: "cart", namespace: "shop" };
  assert.equal(serviceCondition(id, false), 'resource.service.name = "cart"');
  assert.match(
    serviceCondition(id, true),
    /namespace = "shop" && resource.deployment.environment.name = nil/,
  );
});
