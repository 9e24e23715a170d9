// Loads a bounded number of series for a metric query, and counts the series that were left out.

import { useMemo } from "react";
import type { ApiRequest } from "../../api/client";
import {
  type RangeQueryData,
  type RangeQueryLanguage,
  rangeQueryRequest,
  toTimeSeries,
  type VectorData,
} from "../../api/series";
import { type ApiQuery, filterWarnings, useApi } from "../../api/useApi";
import { formatCount } from "../../lib/format";
import { chooseStepMs, type TimeRange } from "../../lib/time";
import { seriesCountQuery } from "../../query/promql";
import { useTimeRange } from "../../state/timeRange";
import { buildLegend, type Legend } from "./legend";

/** The numbers of series that the user can choose to load. */
export const SERIES_LIMITS = ["100", "500", "1000"] as const;
/** The warning with which the Prometheus API reports that `limit` has cut the result. */
const TRUNCATION_WARNING = "results truncated due to limit";
/** A LogQL or TraceQL point usually counts the events of its step, so it needs longer steps. */
const MAX_POINTS = { promql: 360, logql: 120, traceql: 120 };

export interface SeriesSource {
  language: RangeQueryLanguage;
  query: string;
  range: TimeRange;
  stepMs: number;
  /** The maximum number of series. */
  limit: number;
}

export interface LoadedSeries {
  source: SeriesSource;
  result: ApiQuery<RangeQueryData>;
  legend: Legend;
  isTruncated: boolean;
  /** The number of series in words, such as `100 of 1,340 series`. */
  summary: string;
}

export function seriesRequest({ language, query, range, stepMs, limit }: SeriesSource): ApiRequest {
  const { path, params } = rangeQueryRequest(language, query, range, stepMs);
  if (language !== "promql") return { path, params };
  // The last step is at the end of the range, so that the newest sample is always visible.
  const startMs = range.endMs - Math.ceil((range.endMs - range.startMs) / stepMs) * stepMs;
  return { path, params: { ...params, start: startMs / 1000, limit } };
}

/** Like `useApi`, but reports truncation by `limit` as a flag instead of a warning. */
export function useLimitedApi<T>(request: ApiRequest | undefined): ApiQuery<T> & { isTruncated: boolean } {
  const query = useApi<T>(request);
  const isTruncated = query.response?.warnings.includes(TRUNCATION_WARNING) ?? false;
  return { ...filterWarnings(query, (text) => text !== TRUNCATION_WARNING), isTruncated };
}

export function useSeries(language: RangeQueryLanguage, query: string, limit: number): LoadedSeries {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_POINTS[language]);
  const source = { language, query, range, stepMs, limit };
  const result = useLimitedApi<RangeQueryData>(seriesRequest(source));
  const data = result.response?.data;
  const series = useMemo(() => (data ? toTimeSeries(data) : []), [data]);
  const legend = useMemo(() => buildLegend(series.slice(0, limit), query), [series, limit, query]);

  const countQuery = seriesCountQuery(query, range.endMs - range.startMs, stepMs);
  const counted = useApi<VectorData>(
    result.isTruncated && !result.isLoading
      ? { path: "/api/v1/query", params: { query: countQuery, time: range.endMs / 1000 } }
      : undefined,
  );
  const shown = legend.rows.length;
  const total = result.isTruncated
    ? Number(!counted.isLoading && counted.response?.data.result[0]?.value[1])
    : series.length;
  const isTruncated = result.isTruncated || total > shown;
  const summary =
    total > shown
      ? `${formatCount(shown)} of ${formatCount(total)} series`
      : `${isTruncated ? "First " : ""}${formatCount(shown)} series`;
  return { source, result, legend, isTruncated, summary };
}
