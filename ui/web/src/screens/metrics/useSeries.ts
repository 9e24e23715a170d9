// Loads a bounded number of series for a metric query. If there are more, it selects those with the most extreme
// values, and counts the others.

import { useMemo } from "react";
import type { ApiRequest } from "../../api/client";
import {
  type MatrixData,
  type RangeQueryData,
  type RangeQueryLanguage,
  rangeQueryRequest,
  toTimeSeries,
  type VectorData,
} from "../../api/series";
import { type ApiQuery, filterWarnings, useApi } from "../../api/useApi";
import { formatCount } from "../../lib/format";
import { chooseStepMs, type TimeRange } from "../../lib/time";
import { extremeSeriesQuery, parenthesize, seriesCountQuery } from "../../query/promql";
import { buildLegend, type Legend, selectExtremes } from "./legend";

/** The numbers of series that the user can choose to load. */
export const SERIES_LIMITS = ["100", "500", "1000"] as const;
export const SERIES_RANKS = ["highest", "lowest"] as const;
export type SeriesRank = (typeof SERIES_RANKS)[number];
/** The warning with which the Prometheus API reports that `limit` has cut the result. */
export const TRUNCATION_WARNING = "results truncated due to limit";
/** A LogQL or TraceQL point usually counts the events of its step, so it needs longer steps. */
const MAX_POINTS = { promql: 360, logql: 120, traceql: 120 };

export interface SeriesSource {
  language: RangeQueryLanguage;
  query: string;
  range: TimeRange;
  stepMs: number;
  /** The maximum number of series. */
  limit: number;
  /** A PromQL query for the series to keep, if there are more than the limit. */
  selection?: string;
}

export interface LoadedSeries {
  source: SeriesSource;
  result: ApiQuery<RangeQueryData>;
  legend: Legend;
  isTruncated: boolean;
  /** How the series were selected. It is undefined if none was omitted, or if the server could not rank them. */
  rank: SeriesRank | undefined;
  /** The number of series in words, such as `100 of 1,340 series`. */
  summary: string;
}

export function seriesRequest({
  language,
  query,
  range,
  stepMs,
  limit,
  selection,
}: SeriesSource): ApiRequest {
  const { path, params } = rangeQueryRequest(language, query, range, stepMs);
  if (language !== "promql") return { path, params };
  // These steps are multiples of their length, like those of the subquery that ranks the series.
  if (selection)
    return { path, params: { ...params, query: `${parenthesize(query)} and ${selection}`, limit } };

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

interface RankedResult extends Pick<LoadedSeries, "source" | "result"> {
  /** Whether the server has omitted series. */
  isLimited: boolean;
  /** Like `isLimited`, but false while the response belongs to a previous request. */
  needsRanking: boolean;
}

/** Loads the first series in label order and, only if that omits some, repeats the query with a ranking. */
function useRankedResult(unranked: SeriesSource, rank: SeriesRank, isEnabled: boolean): RankedResult {
  const { query, range, stepMs, limit } = unranked;
  const first = useLimitedApi<RangeQueryData>(isEnabled ? seriesRequest(unranked) : undefined);
  const needsRanking = first.isTruncated && !first.isLoading;
  const selection = extremeSeriesQuery(query, range.endMs - range.startMs, stepMs, rank, limit);
  const source = { ...unranked, selection };
  const ranked = useLimitedApi<MatrixData>(needsRanking ? seriesRequest(source) : undefined);

  // Ranking fails if series differ only in their names or exceed a query limit, and it ignores native histograms.
  const isRanked = Boolean(ranked.response?.data.result.length);
  const result: ApiQuery<RangeQueryData> = isRanked
    ? ranked
    : { ...first, isLoading: first.isLoading || ranked.isLoading };
  return { source: isRanked ? source : unranked, result, isLimited: first.isTruncated, needsRanking };
}

export function useSeries(
  wanted: Omit<SeriesSource, "stepMs" | "selection">,
  rank: SeriesRank,
  isEnabled = true,
): LoadedSeries {
  const { language, query, range, limit } = wanted;
  const stepMs = chooseStepMs(range, MAX_POINTS[language]);
  const { source, result, isLimited, needsRanking } = useRankedResult({ ...wanted, stepMs }, rank, isEnabled);
  const data = result.response?.data;
  const series = useMemo(() => (data ? toTimeSeries(data) : []), [data]);
  // LogQL and TraceQL have no limit parameter, so their series are ranked here.
  const legend = useMemo(
    () => buildLegend(selectExtremes(series, rank, limit), query),
    [series, rank, limit, query],
  );

  const countQuery = seriesCountQuery(query, range.endMs - range.startMs, stepMs);
  const counted = useApi<VectorData>(
    needsRanking
      ? { path: "/api/v1/query", params: { query: countQuery, time: range.endMs / 1000 } }
      : undefined,
  );
  const shown = legend.rows.length;
  const total = isLimited
    ? Number(!counted.isLoading && counted.response?.data.result[0]?.value[1])
    : series.length;
  const isTruncated = isLimited || total > shown;
  const isRanked = source.selection !== undefined || series.length > limit;

  const prefix = isTruncated && !isRanked ? "First " : "";
  const suffix = total > shown ? ` of ${formatCount(total)}` : "";
  const summary = `${prefix}${formatCount(shown)}${suffix} series`;
  return { source, result, legend, isTruncated, rank: isRanked ? rank : undefined, summary };
}
