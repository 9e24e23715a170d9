// Turns the series of a time chart into lines, stacked bars and a band on the canvas.

import type uPlot from "uplot";
import { resolveColor } from "../lib/colors";
import { formatNumber } from "../lib/format";
import { clamp } from "../lib/numbers";
import { axisPosition, logAxis, type ValueAxis, valueAxis } from "./axes";
import type { AxisOptions, ChartSeries, TimeChartProps } from "./chartTypes";
import { alignPoints, createGrid, type GridValues, isolatedColumns, valueExtent } from "./grid";
import type { PlotDrawing } from "./PlotCanvas";

const VALUE_TICK_SPACING = 36;
/** The value axis grows by at most this factor to include dots. */
const DOT_HEADROOM = 1.25;
/** More series get lines of 1 px, which a canvas draws much faster. */
const MAX_THICK_LINES = 30;
const COMPARED_BAR_OPACITY = 0.5;

export interface SeriesDrawing extends PlotDrawing {
  /** The values of each series. */
  values: GridValues[];
  /** The positions of each series on the value axis, after stacking, mirroring and scaling. */
  tops: GridValues[];
  /** The upper and the lower edge of the band, if there is one. */
  bandEdges: GridValues[];
}

function lineStyle(line: ChartSeries, values: GridValues, width: number, baseline: number): uPlot.Series {
  const { color, fillOpacity, isDashed } = line;
  const alpha = Math.round(clamp(fillOpacity ?? 0, 0, 1) * 255)
    .toString(16)
    .padStart(2, "0");
  const stroke = (): string => resolveColor(color);
  const isolated = isolatedColumns(values);
  return {
    stroke,
    width,
    fill: fillOpacity ? () => `${stroke()}${alpha}` : undefined,
    fillTo: baseline,
    dash: isDashed ? [6, 6] : undefined,
    pxAlign: 0,
    points: { show: false, size: 4, width: 0, fill: stroke, filter: isolated.length > 0 ? isolated : null },
  };
}

export function isBar(kind: TimeChartProps["kind"], series: ChartSeries | undefined): boolean {
  return kind === "bars" && !series?.isOnRightAxis && series?.currentName === undefined;
}

/** Returns whether most points of a series are drawn below zero, such as those of a negated rate. */
function isBelowZero({ points, isMirrored = false }: ChartSeries): boolean {
  const balance = points.reduce((sum, [, value]) => sum + (Math.sign(value) || 0), 0);
  return isMirrored !== balance < 0;
}

/** Returns for each series the row of the series on which it is stacked, or -1. */
function findRowsBelow(series: readonly ChartSeries[], kind: TimeChartProps["kind"]): number[] {
  const topRows = new Map<string, number>();
  return series.map((line, row) => {
    const { stack, isOnRightAxis, currentName } = line;
    const group = kind === "bars" && !isOnRightAxis ? "bars" : stack;
    if (group === undefined) return -1;

    const key = [group, isBelowZero(line), !isOnRightAxis, currentName === undefined].join();
    const below = topRows.get(key) ?? -1;
    topRows.set(key, row);
    return below;
  });
}

/** Returns the running totals of each stack. They continue through the gaps of a series. */
function stackTotals(
  series: readonly ChartSeries[],
  values: GridValues[],
  rowsBelow: number[],
): GridValues[] {
  const totals: GridValues[] = [];
  values.forEach((own, row) => {
    const base = totals[rowsBelow[row] ?? -1];
    const sign = series[row]?.isMirrored ? -1 : 1;
    totals[row] =
      base || sign < 0 ? own.map((value, column) => (base?.[column] ?? 0) + sign * (value ?? 0)) : own;
  });
  return totals;
}

function createAxis(lines: readonly GridValues[], options: AxisOptions, height: number): ValueAxis {
  const { formatValue = formatNumber, bounds = [], logBase } = options;
  const intervals = clamp(Math.floor((height - 20) / VALUE_TICK_SPACING), 3, 8);
  const covered = [...lines, [...bounds]];
  if (!logBase) return valueAxis(...valueExtent(covered), intervals, formatValue);

  const positive = covered.map((values) => values.filter((value) => value !== null && value > 0));
  return logAxis(...valueExtent(positive), intervals, formatValue, logBase);
}

/** Returns the values other than the series that the left axis must cover. */
function leftExtras({ kind, threshold, dots = [] }: DrawingProps, lines: readonly GridValues[]): GridValues {
  const extras = [
    ...(kind === "bars" ? [0] : []),
    ...(Number.isFinite(threshold) ? [Number(threshold)] : []),
  ];
  if (dots.length === 0) return extras;

  // Outlying dots stay at the top edge instead of flattening the series.
  const ceiling = DOT_HEADROOM * Math.max(0, valueExtent(lines)[1]);
  return [...extras, ...dots.map(({ value }) => clamp(value, 0, ceiling))];
}

export type DrawingProps = Omit<TimeChartProps, "label"> & { height: number };

export function drawSeries(props: DrawingProps): SeriesDrawing {
  const { series, range, stepMs, kind, height, band } = props;
  const grid = createGrid(series, range, stepMs, kind === "bars");
  const values = series.map((line) => alignPoints(grid, line.points, line.stepMs));
  const bandEdges = band ? [alignPoints(grid, band.upper), alignPoints(grid, band.lower)] : [];

  const rowsBelow = findRowsBelow(series, kind);
  const totals = stackTotals(series, values, rowsBelow);
  const edges = totals.map((total, row) => {
    const own = values[row] ?? [];
    // An empty bar cannot be pointed at.
    if (isBar(kind, series[row])) return total.map((top, column) => (own[column] ? top : null));
    return total === own ? own : total.map((top, column) => (own[column] === null ? null : top));
  });

  const leftLines = [...edges.filter((_, row) => !series[row]?.isOnRightAxis), ...bandEdges];
  const rightLines = edges.filter((_, row) => series[row]?.isOnRightAxis);
  const left = createAxis([...leftLines, leftExtras(props, leftLines)], props, height);
  const right = rightLines.length > 0 ? createAxis(rightLines, props.rightAxis ?? {}, height) : undefined;

  // The canvas has one scale, onto which the right axis is stretched.
  const stretch = ({ min, max }: ValueAxis, position: number): number =>
    left.min + ((position - min) / (max - min)) * (left.max - left.min);
  const locate = (value: number, row = -1): number =>
    right && series[row]?.isOnRightAxis
      ? stretch(right, axisPosition(right, value))
      : axisPosition(left, value);
  const locateAll = (line: GridValues, row = -1): GridValues =>
    left.logBase || right ? line.map((value) => (value === null ? null : locate(value, row))) : line;
  const tops = edges.map(locateAll);

  const width = series.length > MAX_THICK_LINES ? 1 : 1.5;
  const lines = series.map((line, row) => ({
    values: tops[row] ?? [],
    style: isBar(kind, line) ? { show: false } : lineStyle(line, values[row] ?? [], width, locate(0, row)),
  }));
  const bandStyle = { stroke: "transparent", points: { show: false } };

  return {
    grid,
    axis: leftLines.length === 0 && right ? { ...left, ticks: [] } : left,
    rightTicks: right?.ticks.map(({ value, label }) => ({ value: stretch(right, value), label })),
    values,
    tops,
    bandEdges,
    lines: [...bandEdges.map((edge) => ({ values: locateAll(edge), style: bandStyle })), ...lines],
    bands: band
      ? [{ series: [1, 2], fill: () => `${resolveColor("--neutral-fill")}48` }]
      : stackBands(series, rowsBelow),
    drawCells(context, fillCell) {
      // The line of an earlier period would vanish in front of opaque bars of its own color.
      if (series.some(({ currentName }) => currentName !== undefined))
        context.globalAlpha = COMPARED_BAR_OPACITY;

      series.forEach((bar, row) => {
        if (!isBar(kind, bar)) return;

        const base = totals[rowsBelow[row] ?? -1];
        context.fillStyle = resolveColor(bar.color);
        tops[row]?.forEach((top, column) => {
          if (top !== null) fillCell(column, locate(base?.[column] ?? 0), top, true);
        });
      });
    },
  };
}

/** Returns the bands that keep the area of a stacked line from covering the lines below it. */
function stackBands(series: readonly ChartSeries[], rowsBelow: readonly number[]): uPlot.Band[] {
  // The first series of the canvas is the time.
  return series.flatMap((line, row): uPlot.Band[] => {
    const below = rowsBelow[row] ?? -1;
    if (below < 0 || !line.fillOpacity) return [];
    return [{ series: [row + 1, below + 1], dir: isBelowZero(line) ? 1 : -1 }];
  });
}
