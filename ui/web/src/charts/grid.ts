// Aligns series to evenly spaced columns, which drawing, the cursor and selections all use.

import type { SeriesPoint } from "../api/series";
import { clamp } from "../lib/numbers";
import type { TimeRange } from "../lib/time";

const MAX_COLUMNS = 12_000;

export interface TimeGrid extends TimeRange {
  /** The time of the first column. */
  firstMs: number;
  stepMs: number;
  columns: number;
  /** Whether a column covers the step that ends at its time, instead of an instant. */
  isBinned: boolean;
}

/** A column, and a series or a row of a heatmap. */
export interface GridCell {
  column: number;
  row: number;
}

/** One value per column, or null for a gap. */
export type GridValues = (number | null)[];

/** Returns the columns that cover a range and pass through the points of `series`. */
export function createGrid(
  series: readonly { points: readonly SeriesPoint[] }[],
  { startMs, endMs }: TimeRange,
  wantedStepMs: number,
  isBinned: boolean,
): TimeGrid {
  const stepMs = Math.max(1, wantedStepMs, (endMs - startMs) / MAX_COLUMNS);
  const originMs = series.find(({ points }) => points.length > 0)?.points[0]?.[0] ?? 0;
  const firstMs = originMs + (Math.floor((startMs - originMs) / stepMs) + Number(isBinned)) * stepMs;
  const columns = (isBinned ? Math.ceil : Math.floor)((endMs - firstMs) / stepMs) + 1;
  return { startMs, endMs, firstMs, stepMs, columns, isBinned };
}

export function columnTime({ firstMs, stepMs }: TimeGrid, column: number): number {
  return firstMs + column * stepMs;
}

/** Returns the bin that contains a time, or the nearest instant. */
export function columnAt({ firstMs, stepMs, columns, isBinned }: TimeGrid, timeMs: number): number {
  return clamp((isBinned ? Math.ceil : Math.round)((timeMs - firstMs) / stepMs), 0, columns - 1);
}

/** Returns the time range of two columns, in any order, and of the columns between them. */
export function columnRange(grid: TimeGrid, a: number, b: number): TimeRange {
  return {
    startMs: columnTime(grid, Math.min(a, b) - Number(grid.isBinned)),
    endMs: columnTime(grid, Math.max(a, b)),
  };
}

/** Returns the values by column. NaN and infinite values become gaps. A point fills the columns of its `stepMs`. */
export function alignPoints(
  grid: TimeGrid,
  points: readonly SeriesPoint[],
  stepMs = grid.stepMs,
): GridValues {
  const values: GridValues = new Array(grid.columns).fill(null);
  const width = Math.max(1, Math.ceil(stepMs / grid.stepMs));

  let nextColumn = 0;
  for (const point of points) {
    const column = Math.round((point[0] - grid.firstMs) / grid.stepMs);
    if (!(column >= 0)) continue;

    const start = Math.min(column, Math.max(nextColumn, column - width + 1));
    if (Number.isFinite(point[1])) values.fill(point[1], start, column + 1);
    nextColumn = Math.max(nextColumn, column + 1);
  }
  return values;
}

/** Returns the least and the greatest value, or infinities if there is none. */
export function valueExtent(series: readonly GridValues[]): [low: number, high: number] {
  let [low, high] = [Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY];
  for (const values of series) {
    for (const value of values) {
      if (value !== null && value < low) low = value;
      if (value !== null && value > high) high = value;
    }
  }
  return [low, high];
}

/** Returns the columns whose values have a gap on both sides, and so are not part of any line. */
export function isolatedColumns(values: GridValues): number[] {
  const columns: number[] = [];
  values.forEach((value, column) => {
    if (value !== null && (values[column - 1] ?? values[column + 1] ?? null) === null) columns.push(column);
  });
  return columns;
}

/** Returns the series that have a value in a column, from the highest to the lowest. */
export function rankColumn(series: readonly GridValues[], column: number): { row: number; value: number }[] {
  return series
    .flatMap((values, row) => {
      const value = values[column];
      return typeof value === "number" ? { row, value } : [];
    })
    .sort((a, b) => b.value - a.value);
}
