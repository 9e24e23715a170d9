// Converts the result of a range query to the series of a small chart.

import { type RangeQueryData, toTimeSeries } from "../../api/series";
import type { ChartSeries } from "../../charts/chartTypes";
import { seriesColor } from "../../lib/colors";
import type { Labels } from "../../lib/format";
import { buildLegend } from "../metrics/legend";

export interface LabeledSeries extends ChartSeries {
  labels: Labels;
}

/** Names each series by the values of the labels in which the series differ. A single series gets `title`. */
export function toChartSeries(data: RangeQueryData | undefined, title: string): LabeledSeries[] {
  const { rows, distinctNames } = buildLegend(toTimeSeries(data ?? {}), title);
  return rows
    .map(({ labels, points }) => ({
      name: rows.length === 1 ? title : distinctNames.flatMap((name) => labels[name] ?? []).join(" "),
      labels,
      points,
    }))
    .sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }))
    .map((series, index) => ({ ...series, color: seriesColor(index) }));
}
