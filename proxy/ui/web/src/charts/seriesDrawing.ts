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
  /** The positions of each series on the value axis, which differ from the values for stacked bars. */
  tops: GridValues[];
  /** The upper and the lower edge of the band, if there is one. */
  bandEdges: GridValues[];
}

function lineStyle({ color }: ChartSeries, values: GridValues, width: number): uPlot.Series {
  const stroke = (): string => resolveColor(color);
  const isolated = isolatedColumns(values);
  return {
    stroke,
    width,
    pxAlign: 0,
    points: { show: false, size: 4, width: 0, fill: stroke, filter: isolated.length > 0 ? isolated : null },
  };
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
    band,
    dots = [],
  } = props;
  const grid = createGrid(series, range, stepMs, kind === "bars");
  const values = series.map(({ points }) => alignPoints(grid, points));
  const tops = grid.isBinned ? stackValues(values) : values;
  const bandEdges = band ? [alignPoints(grid, band.upper), alignPoints(grid, band.lower)] : [];
  const [low, high] = valueExtent([
    ...tops,
    ...bandEdges,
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
        values: values[row] ?? [],
        style: lineStyle(line, values[row] ?? [], series.length > MAX_THICK_LINES ? 1 : 1.5),
      })),
    ],
    bands: band ? [{ series: [1, 2], fill: () => `${resolveColor("--neutral-fill")}48` }] : [],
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
