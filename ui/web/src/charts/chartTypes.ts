// The data and options that charts accept.

import type { SeriesPoint } from "../api/series";
import type { ApiQuery } from "../api/useApi";
import type { ColorToken } from "../lib/colors";
import type { ValueFormatter } from "../lib/format";
import type { TimeRange } from "../lib/time";

export interface ChartSeries {
  name: string;
  color: ColorToken;
  points: readonly SeriesPoint[];
  /** The interval between the points, if it is longer than the chart's. A point then covers the step before it. */
  stepMs?: number;
  /** Lines with the same stack are drawn on top of each other, separately above and below zero. */
  stack?: string;
  /** The opacity of the area below a line, from 0 to 1. */
  fillOpacity?: number;
  isDashed?: boolean;
  /** Draws a line below the axis, such as sent bytes opposite received bytes. */
  isMirrored?: boolean;
  isOnRightAxis?: boolean;
  /** Formats the values in the tooltip. The default is the format of the series' axis. */
  formatValue?: ValueFormatter;
  /** For a series of an earlier period, the name of the series that it is compared with. */
  currentName?: string;
  /** One value for each column of the legend. */
  legendValues?: readonly { value: number | undefined; text: string }[];
  hiddenFrom?: { plot?: boolean; legend?: boolean };
}

export interface AxisOptions {
  formatValue?: ValueFormatter;
  /** Values that the axis covers in addition to the data. */
  bounds?: readonly number[];
  /** Makes the axis logarithmic. Values that are not positive are drawn at its lower end. */
  logBase?: number;
}

export interface LegendOptions {
  /** The headers of the series' `legendValues`. */
  columns?: readonly string[];
  /** The header to sort by, or `Name`. The prefix `-` means descending order. */
  sort?: string;
  isBeside?: boolean;
  /** The URL parameter for the name of the isolated series, if the chart's label is not unique. */
  isolationParam?: string;
}

export interface ChartFrameOptions {
  /** The accessible name, and the title in full screen. */
  label: string;
  /** The height, including the legend. */
  height?: number;
  /** Pass false if the surrounding panel offers full screen and CSV export itself. */
  hasMenu?: boolean;
  /**
   * The request for the earlier period, if the caller supports comparisons and adds that period's series with
   * `withEarlierSeries`. The chart then offers the periods in its menu, and explains a missing one.
   */
  earlierQuery?: ApiQuery<unknown>;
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

/** The axis options apply to the left axis. */
export interface TimeChartProps extends ChartFrameOptions, AxisOptions {
  /** Memoize the series and the other arrays: the chart redraws when their identity changes. */
  series: readonly ChartSeries[];
  range: TimeRange;
  /** Points that are further apart are not connected. For bars, a point covers the step that ends at its time. */
  stepMs: number;
  /** Lines by default. Bars are stacked. Series of the right axis and of earlier periods are always lines. */
  kind?: "lines" | "bars";
  rightAxis?: AxisOptions;
  markers?: readonly ChartMarker[];
  threshold?: number;
  /** A shaded area between two series, such as the usual range. */
  band?: { lower: readonly SeriesPoint[]; upper: readonly SeriesPoint[] };
  dots?: readonly ChartDot[];
  /** Shows a legend in which a click isolates a series. */
  hasLegend?: boolean;
  legend?: LegendOptions;
  /** Called for a click on a series, or for Enter at the keyboard cursor. */
  onPointAction?(seriesIndex: number, timeMs: number): void;
  /** Called after a drag across the chart. The default selects the time range. */
  onRangeSelect?(range: TimeRange): void;
}
