// Tests the reading and the derivation of PromQL queries.

import assert from "node:assert/strict";
import { test } from "node:test";
import { listMetrics, searchMetrics } from "../screens/metrics/metricList";
import { findHistogram, findSelectors, groupBy, seasonalQuery, suggestQuery } from "./promql";
import { findFilterValues, findMatchers, setLabelFilter } from "./promqlFilters";

test("selectors are told apart from functions, keywords, label lists and strings", () => {
  const query =
    'sum by (job) (rate(a{x="}b", y!="1"}[1h30m] offset 1d)) / on (job) group_left {"c.d", "e.f"="g"} or h';
  assert.deepEqual(findSelectors(query), [
    { name: "a", text: 'a{x="}b", y!="1"}', labels: { x: "}b" }, windowMs: 5_400_000 },
    { name: "c.d", text: '{"c.d", "e.f"="g"}', labels: { "e.f": "g" }, windowMs: undefined },
    { name: "h", text: "h", labels: {}, windowMs: undefined },
  ]);
});

test("a label filter applies to every selector, and replaces the previous one", () => {
  const filter = (query: string, values: string[], isExcluded = false): string =>
    setLabelFilter(query, { label: "job", isExcluded, values });

  assert.equal(
    filter('sum by (x) (a) / {"b.c", job="old"}', ["n"]),
    'sum by (x) (a{job="n"}) / {"b.c", job="n"}',
  );
  assert.equal(filter('rate(a{job=~".+"}[5m])', ["n"], true), 'rate(a{job=~".+", job!="n"}[5m])');
  assert.equal(filter('a{job="n"} + b{ x="1" }', []), 'a + b{ x="1" }');
  assert.deepEqual(
    findMatchers('a{x="1"} / {"b", x="1"}').map(({ text }) => text),
    ['x="1"'],
  );

  const values = ['"} or up{', "a|b.c\\", "d"];
  assert.deepEqual(findFilterValues(filter("a", values), { label: "job", isExcluded: false }), values);
  assert.deepEqual(findFilterValues('a{job=~"5.."}', { label: "job", isExcluded: false }), []);
});

test("only raw histograms get a heatmap", () => {
  assert.equal(findHistogram("rate(a_bucket[5m])")?.name, "a_bucket");
  assert.equal(findHistogram("histogram_quantile(0.9, rate(a[5m]))")?.name, "a");
  assert.equal(findHistogram("histogram_quantile(0.9, job:a_bucket:rate5m)"), undefined);
  assert.equal(findHistogram("rate(a[5m])"), undefined);
});

test("grouping replaces the labels of every aggregation and keeps le", () => {
  for (const [query = "", expected] of [
    ["rate(a[5m])", "sum by (pod) (rate(a[5m]))"],
    ["sum(a) / sum(b) by (job)", "sum by (pod) (a) / sum(b) by (pod)"],
    ["histogram_quantile(0.9, sum by (le, job) (a))", "histogram_quantile(0.9, sum by (le, pod) (a))"],
    ["sum without (job) (a_bucket)", "sum by (le, pod) (a_bucket)"],
    ["max(sum by (job) (a))", "max by (pod) (sum by (pod) (a))"],
  ]) {
    assert.equal(groupBy(query, "pod"), expected);
  }
  assert.equal(groupBy("a", 'x"y'), 'sum by ("x\\"y") (a)');
});

test("a trailing comment does not swallow the rest of a derived query", () => {
  assert.equal(seasonalQuery("mad", "a # b"), "seasonal_mad((a # b\n)[1h:5m] offset -30m, 1d, 7)");
});

test("the suggested query suits the declared or implied type", () => {
  const metadata = { native: [{ type: "histogram", help: "" }], events: [{ type: "counter", help: "" }] };
  const names = [
    "a_total",
    "b_bucket",
    "b_count",
    "b_sum",
    "thread_count",
    "native",
    "events",
    "c.d",
    "constructor",
  ];
  assert.deepEqual(
    listMetrics(names, metadata, []).map(({ name, type }) => suggestQuery(name, type)),
    [
      "rate(a_total[5m])",
      "histogram_quantile(0.95, sum by (le) (rate(b_bucket[5m])))",
      "rate(b_count[5m])",
      "sum(rate(b_sum[5m])) / sum(rate(b_count[5m]))",
      "thread_count",
      "histogram_quantile(0.95, sum(rate(native[5m])))",
      "rate(events[5m])",
      '{"c.d"}',
      "constructor",
    ],
  );
});

test("a search finds every word, and prefers names to help texts", () => {
  const metrics = listMetrics(
    ["a", "cpu", "cpu_time"],
    { a: [{ type: "gauge", help: "Time of the CPU" }] },
    [],
  );
  assert.deepEqual(
    searchMetrics(metrics, "Time cpu").map(({ name }) => name),
    ["cpu_time", "a"],
  );
});
