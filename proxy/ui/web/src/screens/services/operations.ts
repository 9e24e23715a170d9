// Combines instant TraceQL results into one row for each operation of a service.

import { findAttribute, type OtlpAttribute } from "../../api/otlp";
import { compareWorstFirst, type RequestStats } from "./health";

interface InstantSeries {
  labels?: OtlpAttribute[];
  value?: number;
}

export interface InstantTraceMetrics {
  series?: InstantSeries[];
}

export interface Operation extends RequestStats {
  name: string;
}

/**
 * Returns the operations, worst first. Their rates add up to `serviceRate`, which leaves out the time before the
 * service's first span.
 */
export function toOperations(
  rates: InstantTraceMetrics,
  p95: InstantTraceMetrics,
  serviceRate = 0,
): Operation[] {
  const sums = new Map<string, { all: number; failed: number }>();
  let total = 0;
  for (const series of rates.series ?? []) {
    const [name, rate] = [findAttribute(series.labels, "name"), series.value ?? 0];
    const { all = 0, failed = 0 } = sums.get(name) ?? {};
    if (rate > 0)
      sums.set(name, {
        all: all + rate,
        failed: failed + (findAttribute(series.labels, "status") === "error" ? rate : 0),
      });
    total += rate;
  }
  const latencies = new Map(
    p95.series?.map((series) => [findAttribute(series.labels, "name"), { p95: series.value ?? 0 }]),
  );
  const operations = [...sums].map(([name, { all, failed }]) => ({
    name,
    request_rate: (all / total) * serviceRate,
    error_ratio: failed / all,
    latency_seconds: latencies.get(name),
  }));
  return operations.sort(compareWorstFirst);
}
