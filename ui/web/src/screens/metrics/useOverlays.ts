// Loads the exemplars and the usual range of a PromQL query.

import { useMemo } from "react";
import { type MatrixData, secondsParams, toTimeSeries } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import type { ChartDot } from "../../charts/chartTypes";
import { findSelectors, seasonalQuery } from "../../query/promql";
import { observationFormatter } from "../../query/units";
import { traceHref } from "../../state/links";
import type { LegendRow } from "./legend";
import { type ExemplarSeries, selectExemplars, type UsualRange, usualRange } from "./overlays";
import { type SeriesSource, seriesRequest, useLimitedApi } from "./useSeries";

export interface GraphOverlays {
  dots: ChartDot[];
  band: UsualRange | undefined;
  /** Explains why an overlay that the user has turned on is not visible. */
  hint: string | undefined;
  queries: ApiQuery<unknown>[];
}

/** Returns whether a query's result is on the same scale as the values of its exemplars. */
export function isObservationQuery(query: string): boolean {
  return /\bhistogram_(quantile|avg)\b/.test(query);
}

export function useOverlays(
  source: SeriesSource,
  shown: readonly LegendRow[],
  options: { hasExemplars: boolean; hasUsualRange: boolean },
): GraphOverlays {
  const { query, range } = source;
  const exemplars = useApi<ExemplarSeries[]>(
    options.hasExemplars && shown.length > 0
      ? { path: "/api/v1/query_exemplars", params: { query, ...secondsParams(range) } }
      : undefined,
  );
  const exemplarData = exemplars.response?.data;
  const dots = useMemo(() => {
    const format = observationFormatter(findSelectors(query)[0]?.name ?? "");
    const isOnScale = isObservationQuery(query);
    const outlierValue = isOnScale ? Math.max(...shown.map(({ max = 0 }) => max)) : Number.POSITIVE_INFINITY;
    return selectExemplars(exemplarData ?? [], shown, range, outlierValue).map(
      ({ timeMs, value, traceId, spanId }) => ({
        timeMs,
        value: isOnScale ? value : 0,
        label: `Exemplar of ${format(value)}: open trace ${traceId.slice(0, 8)}`,
        href: traceHref(traceId, spanId),
      }),
    );
  }, [exemplarData, shown, range, query]);

  const single = options.hasUsualRange && shown.length === 1 ? shown[0] : undefined;
  const medians = useLimitedApi<MatrixData>(
    single && seriesRequest({ ...source, query: seasonalQuery("median", query) }),
  );
  const deviations = useLimitedApi<MatrixData>(
    single && seriesRequest({ ...source, query: seasonalQuery("mad", query) }),
  );
  const isLoading = medians.isLoading || deviations.isLoading;
  const [medianData, deviationData] = isLoading ? [] : [medians.response?.data, deviations.response?.data];
  const band = useMemo(
    () =>
      single &&
      medianData &&
      deviationData &&
      usualRange(single, toTimeSeries(medianData), toTimeSeries(deviationData)),
    [single, medianData, deviationData],
  );

  function findHint(): string | undefined {
    if (options.hasUsualRange && !single) return "Select a series below to see its usual range.";
    if (medianData && !band) return "No usual range: it needs data from the same time on previous days.";
    if (exemplarData && !exemplars.isLoading && dots.length === 0) return "No exemplars in this time range.";
    if (dots.length > 0) return "Diamonds are exemplars that open a trace; arrowheads are above the axis.";
    return undefined;
  }
  return { dots, band, hint: findHint(), queries: [exemplars, medians, deviations] };
}
