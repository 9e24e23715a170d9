// The series of a traffic chart, with those of the earlier period if the user compares.

import { useMemo } from "react";
import type { ChartSeries } from "../../charts/chartTypes";
import { earlierRange, useComparison, withEarlierSeries } from "../../charts/comparison";
import { useTimeRange } from "../../state/timeRange";
import type { Measure } from "./measures";
import { type TrafficResult, useTraffic } from "./useTraffic";

/** Like `useTraffic`, for the earlier period. Without a comparison, it sends no query. */
export const useEarlierTraffic: typeof useTraffic = (condition, groupBy, stepMs, options) => {
  const comparison = useComparison();
  const selected = useTimeRange();
  const range = comparison && earlierRange(selected, comparison);
  return useTraffic(comparison && condition, groupBy, stepMs, { ...options, range });
};

function toSeries(byService: TrafficResult["byService"], { title, color, series }: Measure): ChartSeries[] {
  return [...byService.values()].map((all) => ({ name: title, color, points: all[series] }));
}

export function useMeasureSeries(
  measure: Measure,
  traffic: TrafficResult,
  earlier: TrafficResult,
): ChartSeries[] {
  const comparison = useComparison();
  return useMemo(
    () =>
      withEarlierSeries(
        toSeries(traffic.byService, measure),
        toSeries(earlier.byService, measure),
        comparison,
      ),
    [traffic.byService, earlier.byService, measure, comparison],
  );
}
