// Charts the last hour of an alert's query with the threshold, and shows the current value.

import { type ReactElement, useMemo } from "react";
import { TimeChart } from "../../charts/TimeChart";
import { QueryResult } from "../../components/Panel";
import { seriesColor } from "../../lib/colors";
import { formatNumber } from "../../lib/format";
import { describeLabels } from "../metrics/legend";
import { MAX_RECENT_SERIES, RECENT_STEP_MS, type RecentSeries } from "./useRecentSeries";

const CHART_HEIGHT = 120;
const CAPTION_HEIGHT = 20;

function describeCurrentValues({ series, range }: RecentSeries): string {
  const values = series.flatMap(({ points }) => points.find(([timeMs]) => timeMs === range.endMs)?.[1] ?? []);
  if (series.length === 0) return "The query returned no series in the last hour.";
  if (values.length === 0) return "The query has no current value.";

  const lowest = formatNumber(Math.min(...values));
  const highest = formatNumber(Math.max(...values));
  if (values.length === 1) return `Current value: ${lowest}.`;
  return `Current values of ${values.length} series: ${lowest === highest ? lowest : `${lowest} to ${highest}`}.`;
}

export function AlertChart({
  recent,
  threshold,
}: {
  recent: RecentSeries;
  threshold?: number;
}): ReactElement {
  const series = useMemo(
    () =>
      recent.series.map(({ labels, points }, index) => ({
        name: describeLabels(labels),
        color: seriesColor(index),
        points,
      })),
    [recent.series],
  );

  return (
    <QueryResult query={recent.query} skeletonHeight={CAPTION_HEIGHT + CHART_HEIGHT}>
      {() => (
        <>
          <p role="status">
            {describeCurrentValues(recent)}
            {recent.isTruncated && <strong> This covers only the first {MAX_RECENT_SERIES} series.</strong>}
          </p>
          {series.length > 0 && (
            <TimeChart
              label="Values in the last hour"
              series={series}
              range={recent.range}
              stepMs={RECENT_STEP_MS}
              height={CHART_HEIGHT}
              threshold={threshold}
              hasMenu={false}
              // By default, a drag would zoom the screen behind the dialog.
              onRangeSelect={() => undefined}
            />
          )}
        </>
      )}
    </QueryResult>
  );
}
