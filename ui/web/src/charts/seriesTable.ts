// Arranges series as a table for export.

import type { CsvCell } from "../lib/csv";
import { formatDateTime } from "../lib/time";
import type { ChartSeries } from "./chartTypes";

/** Returns a header, and one row per time with one unformatted value per series. */
export function toSeriesTable(
  series: readonly Pick<ChartSeries, "name" | "points">[],
  timeZone: string,
): CsvCell[][] {
  const columns = series.map(({ points }) => new Map(points));
  const times = [...new Set(columns.flatMap((column) => [...column.keys()]))].sort((a, b) => a - b);
  const hasMillis = times.some((timeMs) => timeMs % 1000 !== 0);

  const rows = times.map((timeMs) => [
    formatDateTime(timeMs, timeZone, hasMillis),
    ...columns.map((column) => column.get(timeMs)),
  ]);
  return [[`Time (${timeZone})`, ...series.map(({ name }) => name)], ...rows];
}
