// Draws the axes and the data of a chart with uPlot.

import { type ReactElement, useEffectEvent, useLayoutEffect, useRef } from "react";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { resolveColor } from "../lib/colors";
import type { ElementSize } from "../lib/useElementSize";
import { useTheme } from "../state/theme";
import { useTimeZone } from "../state/timeRange";
import { type AxisTick, CHARACTER_WIDTH, timeFraction, timeTicks, type ValueAxis } from "./axes";
import { columnTime, type GridValues, type TimeGrid } from "./grid";

const TIME_TICK_SPACING = 68;

/** The distances from the edges of the canvas to the plot area, in pixels. */
export type PlotInsets = Record<"top" | "right" | "bottom" | "left", number>;

/** Fills one column between two values. A gap separates it from the next column, if there is room. */
export type CellPainter = (column: number, low: number, high: number, hasGap?: boolean) => void;

/** The contents of a canvas. Colors must be given as functions, because they depend on the theme. */
export interface PlotDrawing {
  grid: TimeGrid;
  axis: ValueAxis;
  /** The labels of the right axis, at their positions on `axis`. */
  rightTicks?: readonly AxisTick[];
  lines?: readonly { values: GridValues; style: uPlot.Series }[];
  bands?: uPlot.Band[];
  drawCells?(context: CanvasRenderingContext2D, fillCell: CellPainter): void;
}

function axisOptions(getTicks: (plot: uPlot) => readonly AxisTick[]): uPlot.Axis {
  return {
    font: `11px ${resolveColor("--font-sans")}`,
    stroke: resolveColor("--secondary"),
    gap: 6,
    ticks: { show: false },
    space: 1,
    splits: (plot) => getTicks(plot).map(({ value }) => value),
    values: (plot) => getTicks(plot).map(({ label }) => label),
  };
}

function drawCells(plot: uPlot, { grid, drawCells }: PlotDrawing): void {
  const { ctx: context, bbox: area } = plot;
  const edge = (value: number, scale: string): number => Math.round(plot.valToPos(value, scale, true));
  const columnWidth = (area.width * grid.stepMs) / (grid.endMs - grid.startMs);
  const gap = columnWidth > 4 * uPlot.pxRatio ? Math.round(uPlot.pxRatio) : 0;
  context.save();
  context.beginPath();
  context.rect(area.left, area.top, area.width, area.height);
  context.clip();
  drawCells?.(context, (column, low, high, hasGap) => {
    const [left, right] = [edge(columnTime(grid, column - 1), "x"), edge(columnTime(grid, column), "x")];
    // A small value stays visible next to large ones.
    const height = Math.max(1, edge(low, "y") - edge(high, "y"));
    context.fillRect(left, edge(low, "y") - height, Math.max(1, right - left - (hasGap ? gap : 0)), height);
  });
  context.restore();
}

function plotOptions(drawing: PlotDrawing, insets: PlotInsets, timeZone: string): Partial<uPlot.Options> {
  const { grid, axis, rightTicks, lines = [], bands = [] } = drawing;
  function getTimeTicks(plot: uPlot): AxisTick[] {
    const width = plot.width - insets.left - insets.right;
    const fitsCanvas = ({ value, label }: AxisTick): boolean =>
      (label.length * CHARACTER_WIDTH) / 2 <= (1 - timeFraction(grid, value)) * width + insets.right;
    return timeTicks(grid, width / TIME_TICK_SPACING, timeZone).filter(fitsCanvas);
  }
  return {
    padding: [insets.top, rightTicks ? 0 : insets.right, 0, 0],
    // React renders the cursor, the selection and the legend.
    cursor: { show: false },
    legend: { show: false },
    scales: {
      x: { time: false, range: () => [grid.startMs, grid.endMs] },
      y: { range: () => [axis.min, axis.max] },
    },
    axes: [
      { ...axisOptions(getTimeTicks), size: insets.bottom, grid: { show: false } },
      {
        ...axisOptions(() => axis.ticks),
        size: insets.left,
        grid: { stroke: `${resolveColor("--divider")}b0`, width: 1 },
      },
      {
        ...axisOptions(() => rightTicks ?? []),
        show: rightTicks !== undefined,
        scale: "y",
        side: 1,
        size: insets.right,
        grid: { show: false },
      },
    ],
    // The value axis needs at least one series.
    series: [{}, ...lines.map(({ style }) => ({ ...style })), { show: false }],
    bands: bands.map((band) => ({ ...band })),
    // Cells are drawn after the grid and before the lines.
    hooks: { drawAxes: [(plot) => drawCells(plot, drawing)] },
  };
}

export function PlotCanvas(props: {
  drawing: PlotDrawing;
  size: ElementSize;
  insets: PlotInsets;
}): ReactElement {
  const { drawing, size, insets } = props;
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const [theme, timeZone] = [useTheme(), useTimeZone()];
  const getSize = useEffectEvent(() => size);
  useLayoutEffect(() => {
    const { grid, lines = [] } = drawing;
    const times = Array.from({ length: grid.columns }, (_, column) => columnTime(grid, column));
    const options = { series: [], ...plotOptions(drawing, insets, timeZone), ...getSize() };
    const created = new uPlot(
      options,
      [times, ...lines.map(({ values }) => values), []],
      host.current ?? undefined,
    );
    plot.current = created;
    return () => created.destroy();
  }, [drawing, insets, theme, timeZone]);
  useLayoutEffect(() => plot.current?.setSize(size), [size]);
  return <div ref={host} className="chart-canvas" aria-hidden />;
}
