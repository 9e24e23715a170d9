// Loads the rate, error and latency series of services.

import { useMemo } from "react";
import { type RangeQueryData, rangeQueryRequest, toTimeSeries } from "../../api/series";
import { serviceKey } from "../../api/serviceId";
import { type ApiQuery, useApi } from "../../api/useApi";
import type { TimeRange } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { fetchLatency } from "./fetchLatency";
import { groupTraffic, type TrafficSeries, toServiceId, trafficQueries } from "./traffic";

export interface TrafficResult {
  rate: ApiQuery<RangeQueryData>;
  p95: ApiQuery<RangeQueryData>;
  /** The series by the `serviceKey` of the attributes in `groupBy`. */
  byService: Map<string, TrafficSeries>;
}

interface TrafficOptions {
  /** The default is the selected time range. */
  range?: TimeRange;
  /** Set it to false to omit the query for the latency, which reads every span. */
  hasLatency?: boolean;
}

/** Sends two queries for all services that match `condition`, or none if it is undefined. */
export function useTraffic(
  condition: string | undefined,
  groupBy: readonly string[],
  stepMs: number,
  options: TrafficOptions = {},
): TrafficResult {
  const selectedRange = useTimeRange();
  const { range = selectedRange, hasLatency = true } = options;
  const queries = condition === undefined ? undefined : trafficQueries(condition, groupBy);
  const rate = useApi<RangeQueryData>(queries && rangeQueryRequest("traceql", queries.rate, range, stepMs));
  const p95 = useApi<RangeQueryData>(
    queries && hasLatency ? rangeQueryRequest("traceql", queries.p95, range, stepMs) : undefined,
    fetchLatency,
  );
  const [rateData, p95Data] = [rate.response?.data, p95.response?.data];
  const byService = useMemo(() => {
    const results = { rate: toTimeSeries(rateData ?? {}), p95: toTimeSeries(p95Data ?? {}) };
    return groupTraffic(results, (labels) => serviceKey(toServiceId(labels)), range.endMs);
  }, [rateData, p95Data, range.endMs]);
  return { rate, p95, byService };
}
