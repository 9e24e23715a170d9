// Turns the series of a time chart into lines, stacked bars and a band on the canvas.

import type uPlot from "uplot";
import { resolveColor } from "../lib/colors";
import { formatNumber } from "../lib/format";
import { clamp } from "../lib/numbers";
import { valueAxis } from "./axes";
import type { ChartSeries, TimeChartProps } from "./chartTypes";
import { alignPoints, createGrid, type GridValues, isolatedColumns, stackValues, valueExtent } from "./grid";
import type { PlotDrawing } from "./PlotCanvas";

const VALUE_TICK_SPACING = 36;
/** The value axis grows by at most this factor to include dots. */
const DOT_HEADROOM = 1.25;
/** More series get lines of 1 px, which a canvas draws much faster. */
const MAX_THICK_LINES = 30;

export interface SeriesDrawing extends PlotDrawing {
  /** The values of each series. */
  values: GridValues[];
  /** The positions of each series on the value axis, which differ from the values if it is stacked or mirrored. */
  tops: GridValues[];
  /** The upper and the lower edge of the band, if there is one. */
  bandEdges: GridValues[];
}

function lineStyle(line: ChartSeries, values: GridValues, width: number): uPlot.Series {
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
    dash: isDashed ? [6, 6] : undefined,
    pxAlign: 0,
    points: { show: false, size: 4, width: 0, fill: stroke, filter: isolated.length > 0 ? isolated : null },
  };
}

/** Returns the row of the line on which a line is stacked, or -1. */
function rowBelow(series: readonly ChartSeries[], row: number): number {
  const { stack, isMirrored } = series[row] ?? {};
  if (stack === undefined) return -1;
  return series.slice(0, row).findLastIndex((line) => line.stack === stack && line.isMirrored === isMirrored);
}

/** Returns the positions of lines that may be stacked or mirrored. */
function lineTops(series: readonly ChartSeries[], values: GridValues[]): GridValues[] {
  const totals: number[][] = [];
  return series.map(({ stack, isMirrored }, row) => {
    const own = values[row] ?? [];
    if (stack === undefined && !isMirrored) return own;

    const base = totals[rowBelow(series, row)];
    const total = own.map((value, column) => (base?.[column] ?? 0) + (value ?? 0) * (isMirrored ? -1 : 1));
    totals[row] = total;
    return total.map((top, column) => (own[column] === null ? null : top));
  });
}

/** Returns the bands that keep the area of a stacked line from covering the lines below it. */
function stackBands(series: readonly ChartSeries[], firstIndex: number): uPlot.Band[] {
  return series.flatMap(({ isMirrored }, row): uPlot.Band[] => {
    const below = rowBelow(series, row);
    return below < 0 ? [] : [{ series: [firstIndex + row, firstIndex + below], dir: isMirrored ? 1 : -1 }];
  });
}

export function drawSeries(props: Omit<TimeChartProps, "label"> & { height: number }): SeriesDrawing {
  const {
    series,
    range,
    stepMs,
    kind,
    height,
    formatValue = formatNumber,
    threshold,
    bounds = [],
    band,
    dots = [],
  } = props;
  const grid = createGrid(series, range, stepMs, kind === "bars");
  const values = series.map(({ points }) => alignPoints(grid, points));
  const tops = grid.isBinned ? stackValues(values) : lineTops(series, values);
  const bandEdges = band ? [alignPoints(grid, band.upper), alignPoints(grid, band.lower)] : [];
  const [low, high] = valueExtent([
    ...tops,
    ...bandEdges,
    [...bounds],
    Number.isFinite(threshold) ? [Number(threshold)] : [],
  ]);
  // Outlying dots stay at the top edge instead of flattening the series.
  const [lowestDot, highestDot] = valueExtent([dots.map(({ value }) => value)]);
  const axis = valueAxis(
    grid.isBinned ? Math.min(0, low) : Math.min(low, Math.max(0, lowestDot)),
    Math.max(high, Math.min(highestDot, DOT_HEADROOM * high)),
    clamp(Math.floor((height - 20) / VALUE_TICK_SPACING), 3, 8),
    formatValue,
  );
  const drawing = { grid, axis, values, tops, bandEdges };
  if (grid.isBinned) return { ...drawing, drawCells: barPainter(series, values, tops) };
  return {
    ...drawing,
    lines: [
      ...bandEdges.map((edge) => ({
        values: edge,
        style: { stroke: "transparent", points: { show: false } },
      })),
      ...series.map((line, row) => ({
        values: tops[row] ?? [],
        style: lineStyle(line, values[row] ?? [], series.length > MAX_THICK_LINES ? 1 : 1.5),
      })),
    ],
    bands: band
      ? [{ series: [1, 2], fill: () => `${resolveColor("--neutral-fill")}48` }]
      : stackBands(series, 1),
  };
}

function barPainter(
  series: readonly ChartSeries[],
  values: GridValues[],
  tops: GridValues[],
): PlotDrawing["drawCells"] {
  return (context, fillCell) => {
    series.forEach(({ color }, row) => {
      context.fillStyle = resolveColor(color);
      tops[row]?.forEach((top, column) => {
        if (top !== null) fillCell(column, top - (values[row]?.[column] ?? 0), top, true);
      });
    });
  };
}
