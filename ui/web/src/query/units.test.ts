// Tests the inference of units.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { RangeQueryLanguage } from "../api/series";
import { inferUnit, type Unit } from "./units";

const CASES: readonly [RangeQueryLanguage, string, Unit][] = [
  ["promql", 'memory_bytes{path="/a*"}', "bytes"],
  ["promql", "rate(sent_bytes_total[5m])", "byteRate"],
  ["promql", "sum by (group) (rate(requests_total[5m]))", "rate"],
  ["promql", "rate(cpu_seconds_total[5m])", "number"],
  ["promql", "rate(a_seconds_bucket[5m])", "rate"],
  ["promql", "rate(a_seconds_count[5m])", "rate"],
  ["promql", "histogram_quantile(0.9, rate(a_seconds_bucket[5m]))", "seconds"],
  ["promql", "histogram_count(rate(a_seconds[5m]))", "rate"],
  ["promql", "rate(a_seconds_sum[5m]) / rate(a_seconds_count[5m])", "seconds"],
  ["promql", 'rate(a_total{code="500"}[5m]) / rate(a_total[5m]) > 0.05', "ratio"],
  ["promql", "rate(rows_total[5m]) / rate(queries_total[5m])", "number"],
  ["promql", "service:errors:ratio5m", "ratio"],
  ["promql", "memory_bytes / 1024", "number"],
  ["promql", "100 * used_bytes / size_bytes", "number"],
  ["promql", "count by (job) (memory_bytes)", "number"],
  ["promql", "process_start_time_seconds", "number"],
  ["logql", 'sum(rate({app="a/b"}[1m]))', "rate"],
  ["logql", 'bytes_over_time({app="a"}[1m])', "bytes"],
  ["traceql", "{} | quantile_over_time(duration, 0.9)", "seconds"],
  ["traceql", "{} | histogram_over_time(duration)", "number"],
];

test("the unit follows the metric's name and the query's functions", () => {
  for (const [language, query, unit] of CASES) assert.equal(inferUnit(language, query), unit, query);
});
