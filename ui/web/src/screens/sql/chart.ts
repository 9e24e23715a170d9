// Derives time series from a result that has a timestamp column and numeric columns.

import type { SqlResult } from "../../api/generated";
import type { SeriesPoint } from "../../api/series";
import { isNumericColumn } from "../../api/sql";
import type { ChartSeries } from "../../charts/chartTypes";
import { seriesColor } from "../../lib/colors";
import { clip } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { valueText } from "./results";

const MAX_SERIES = 100;
const MAX_LABEL_LENGTH = 200;

export interface ResultChart {
  series: ChartSeries[];
  range: TimeRange;
  stepMs: number;
}

/**
 * Returns one series for each numeric column and each combination of the other columns' values. Returns undefined
 * if the rows are not time series: if there are too many series, none has two points, or one has two values at once.
 */
export function toResultChart({ columns, rows }: SqlResult): ResultChart | undefined {
  const timeIndex = columns.findIndex(({ type }) => type === "timestamp");
  const others = [...columns.entries()].filter(
    ([, { name, type }]) => type !== "timestamp" && name !== "time_ns",
  );
  const measures = others.filter(([, column]) => isNumericColumn(column));
  const dimensions = others.filter(([, column]) => !isNumericColumn(column));
  if (timeIndex < 0 || measures.length === 0) return undefined;

  const valuesByName = new Map<string, Map<number, number>>();
  for (const row of rows) {
    const timeMs = Date.parse(String(row[timeIndex]));
    const labels = dimensions.map(([index]) => (row[index] === null ? "NULL" : valueText(row[index])));
    for (const [index, column] of measures) {
      if (row[index] === null || Number.isNaN(timeMs)) continue;
      const name = (measures.length > 1 || labels.length === 0 ? [column.name, ...labels] : labels).join(
        " · ",
      );
      const values = valuesByName.get(name) ?? new Map<number, number>();
      if (values.has(timeMs)) return undefined;
      valuesByName.set(name, values.set(timeMs, Number(row[index])));
      if (valuesByName.size > MAX_SERIES) return undefined;
    }
  }
  const series = [...valuesByName].map(([name, values], index) => ({
    name: clip(name, MAX_LABEL_LENGTH),
    color: seriesColor(index),
    points: [...values].sort(([a], [b]) => a - b),
  }));
  if (!series.some(({ points }) => points.length > 1)) return undefined;
  const allPoints = series.flatMap(({ points }) => points).sort(([a], [b]) => a - b);
  // Bucketed times share a step, even if some buckets are empty. Raw samples only have an approximate interval.
  const bucketMs = gapsMs(allPoints).reduce(greatestCommonDivisor);
  const minGapMs = series.flatMap(({ points }) => gapsMs(points)).reduce((a, b) => Math.min(a, b));
  return {
    series,
    range: { startMs: allPoints[0]?.[0] ?? 0, endMs: allPoints.at(-1)?.[0] ?? 0 },
    stepMs: bucketMs >= 1000 ? bucketMs : minGapMs,
  };
}

function gapsMs(points: readonly SeriesPoint[]): number[] {
  return points.slice(1).map(([timeMs], index) => timeMs - (points[index]?.[0] ?? 0));
}

function greatestCommonDivisor(a: number, b: number): number {
  return b === 0 ? a : greatestCommonDivisor(b, a % b);
}
