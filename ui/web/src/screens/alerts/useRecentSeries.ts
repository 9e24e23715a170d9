// Loads the recent series of an alert's query, without its threshold.

import { useMemo, useState } from "react";
import {
  type MatrixData,
  type RangeQueryLanguage,
  rangeQueryRequest,
  type TimeSeries,
  toTimeSeries,
} from "../../api/series";
import { type ApiQuery, filterWarnings, useApiOnce } from "../../api/useApi";
import { HOUR_MS, type TimeRange } from "../../lib/time";
import { useDebounced } from "../../lib/useDebounced";
import { TRUNCATION_WARNING } from "../metrics/useSeries";

export const PREVIEW_DELAY_MS = 600;
export const RECENT_STEP_MS = 30_000;
/** Each series costs a request for its recipients. */
export const MAX_RECENT_SERIES = 20;

export interface RecentSeries {
  query: ApiQuery<unknown>;
  /** The last hour. Its end is a step, at which the series have their current values. */
  range: TimeRange;
  series: TimeSeries[];
  /** Whether the query returns more series than these. */
  isTruncated: boolean;
}

export function useRecentSeries(language: RangeQueryLanguage, text: string): RecentSeries {
  const [range] = useState(() => {
    const endMs = Math.ceil(Date.now() / 1000) * 1000;
    return { startMs: endMs - HOUR_MS, endMs };
  });

  const settled = useDebounced(text, PREVIEW_DELAY_MS);
  const { path, params } = rangeQueryRequest(language, settled, range, RECENT_STEP_MS, 1000);
  const limit = MAX_RECENT_SERIES + 1;
  const query = useApiOnce<MatrixData>(settled ? { path, params: { ...params, limit } } : undefined);

  // A LogQL query without an aggregation returns lines.
  const data = query.response?.data;
  const all = useMemo(() => (data?.resultType === "matrix" ? toTimeSeries(data) : []), [data]);
  const series = useMemo(() => all.slice(0, MAX_RECENT_SERIES), [all]);

  const shown = filterWarnings(query, (warning) => warning !== TRUNCATION_WARNING);
  return {
    query: { ...shown, isLoading: query.isLoading || settled !== text },
    range,
    series,
    isTruncated: all.length > series.length,
  };
}
