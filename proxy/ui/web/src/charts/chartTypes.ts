// The data and options that charts accept.

import type { SeriesPoint } from "../api/series";
import type { ColorToken } from "../lib/colors";
import type { ValueFormatter } from "../lib/format";
import type { TimeRange } from "../lib/time";

export interface ChartSeries {
  name: string;
  color: ColorToken;
  points: readonly SeriesPoint[];
  /** Lines with the same stack are drawn on top of each other. */
  stack?: string;
  /** The opacity of the area below a line, from 0 to 1. */
  fillOpacity?: number;
  isDashed?: boolean;
  /** Draws a line below the axis, such as sent bytes opposite received bytes. */
  isMirrored?: boolean;
}

/** A labeled vertical line, such as a change or the onset of an incident. */
export interface ChartMarker {
  timeMs: number;
  label: string;
  /** The name of the service or entity. */
  subject?: string;
  /** The default is the secondary text color. */
  color?: ColorToken;
}

/** A clickable point, such as an exemplar. */
export interface ChartDot {
  timeMs: number;
  value: number;
  label: string;
  href: string;
}

export interface TimeChartProps {
  /** The accessible name. */
  label: string;
  /** Memoize the series and the other arrays: the chart redraws when their identity changes. */
  series: readonly ChartSeries[];
  range: TimeRange;
  /** Points that are further apart are not connected. For bars, a point covers the step that ends at its time. */
  stepMs: number;
  /** Lines by default. Bars are stacked. */
  kind?: "lines" | "bars";
  /** The height, including the legend. */
  height?: number;
  formatValue?: ValueFormatter;
  markers?: readonly ChartMarker[];
  threshold?: number;
  /** Values that the axis covers in addition to the data. */
  bounds?: readonly number[];
  /** A shaded area between two series, such as the usual range. */
  band?: { lower: readonly SeriesPoint[]; upper: readonly SeriesPoint[] };
  dots?: readonly ChartDot[];
  /** Shows a one-line legend in which a click isolates a series. */
  hasLegend?: boolean;
  /** Called for a click on a series, or for Enter at the keyboard cursor. */
  onPointAction?(seriesIndex: number, timeMs: number): void;
  /** Called after a drag across the chart. The default selects the time range. */
  onRangeSelect?(range: TimeRange): void;
}
