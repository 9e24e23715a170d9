// A heatmap of counts by time and value.

import type { ReactElement } from "react";
import type { SeriesPoint } from "../api/series";
import type { ValueFormatter } from "../lib/format";
import type { TimeRange } from "../lib/time";
import type { ChartMarker } from "./TimeChart";

/** One row of cells: the counts of the values above `lower` and up to `upper`. */
export interface HeatmapRow {
  lower: number;
  upper: number;
  /** A point covers the step that ends at its time. */
  points: readonly SeriesPoint[];
}

export interface HeatmapSelection extends TimeRange {
  lower: number;
  upper: number;
}

export interface HeatmapProps {
  label: string;
  /** The rows in ascending order. All have the same height. Memoize them. */
  rows: readonly HeatmapRow[];
  range: TimeRange;
  stepMs: number;
  height?: number;
  /** Formats the bounds of the rows. */
  formatValue?: ValueFormatter;
  markers?: readonly ChartMarker[];
  selection?: HeatmapSelection;
  /** Called with a dragged box, widened to whole cells. Without it, dragging selects a time range. */
  onSelect?(selection: HeatmapSelection): void;
}

export function Heatmap({ label, height = 160 }: HeatmapProps): ReactElement {
  return <div role="img" aria-label={label} style={{ height }} />;
}
