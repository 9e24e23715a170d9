// A heatmap of counts by time and value.

import { type ReactElement, useMemo } from "react";
import type { SeriesPoint } from "../api/series";
import { resolveColor } from "../lib/colors";
import { formatNumber, type ValueFormatter } from "../lib/format";
import { clamp } from "../lib/numbers";
import { type TimeRange, toDurationLiteral } from "../lib/time";
import { setTimeRange } from "../state/timeRange";
import { ChartFrame, type ChartView } from "./ChartFrame";
import { TooltipRow } from "./ChartTooltip";
import type { ChartFrameOptions, ChartMarker } from "./chartTypes";
import { alignPoints, columnRange, createGrid, type GridCell, type GridValues, valueExtent } from "./grid";
import { boxStyle, Plot } from "./Plot";
import type { PlotDrawing } from "./PlotCanvas";

const ROW_LABEL_SPACING = 22;
/** The height that the time axis, the markers and the color scale take. */
const FRAME_HEIGHT = 60;
const MIN_OPACITY = 0.16;
/** The fractions of the greatest count that the color scale shows. */
const SCALE_LEVELS = [0, 0.1, 0.5, 1];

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

export interface HeatmapProps extends Omit<ChartFrameOptions, "earlierQuery"> {
  /** The rows in ascending order. All have the same height. Memoize them. */
  rows: readonly HeatmapRow[];
  range: TimeRange;
  stepMs: number;
  /** Formats the bounds of the rows. */
  formatValue?: ValueFormatter;
  /** Names the values if they are not counts per step. */
  scaleLabel?: string;
  markers?: readonly ChartMarker[];
  selection?: HeatmapSelection;
  /** Called with a dragged box, widened to whole cells. Without it, dragging selects a time range. */
  onSelect?(selection: HeatmapSelection): void;
}

interface HeatmapDrawing extends PlotDrawing {
  counts: GridValues[];
  maxCount: number;
}

function countOpacity(count: number, maxCount: number): number {
  // The square root keeps both the peak and the tail of a distribution readable.
  return MIN_OPACITY + (1 - MIN_OPACITY) * Math.sqrt(count / maxCount);
}

function drawHeatmap(
  rows: readonly HeatmapRow[],
  range: TimeRange,
  stepMs: number,
  height: number,
  format: ValueFormatter,
): HeatmapDrawing {
  const grid = createGrid(rows, range, stepMs, true);
  const counts = rows.map(({ points }) =>
    alignPoints(
      grid,
      points.filter(([, count]) => count > 0),
    ),
  );
  // Counts that are derived from rates are fractional, but the color scale shows whole numbers.
  const maxCount = Math.ceil(valueExtent(counts)[1]);
  const stride = Math.ceil(
    (rows.length * ROW_LABEL_SPACING) / Math.max(ROW_LABEL_SPACING, height - FRAME_HEIGHT),
  );
  const ticks = [...rows.slice(0, 1).map(({ lower }) => lower), ...rows.map(({ upper }) => upper)]
    .map((bound, value) => ({ value, label: format(bound) }))
    .filter(({ value }) => value % stride === 0);
  return {
    grid,
    axis: { min: 0, max: Math.max(1, rows.length), ticks },
    counts,
    maxCount,
    drawCells(context, fillCell) {
      context.fillStyle = resolveColor("--accent");
      counts.forEach((values, row) => {
        values.forEach((count, column) => {
          if (count === null) return;
          context.globalAlpha = countOpacity(count, maxCount);
          fillCell(column, row, row + 1);
        });
      });
    },
  };
}

/** Returns the edges of the rows of two cells, and of the rows between them. */
function rowEdges(from: GridCell, to: GridCell): [low: number, high: number] {
  return [Math.min(from.row, to.row), Math.max(from.row, to.row) + 1];
}

export function Heatmap(props: HeatmapProps): ReactElement {
  const getSeries = () =>
    props.rows.map(({ lower, upper, points }) => ({ name: `(${lower}, ${upper}]`, points }));
  return (
    <ChartFrame {...props} getSeries={getSeries}>
      {(view) => <HeatmapPlot {...props} {...view} />}
    </ChartFrame>
  );
}

function HeatmapPlot(props: HeatmapProps & ChartView): ReactElement {
  const { label, rows, stepMs, height, formatValue = formatNumber, selection, onSelect } = props;
  const { startMs, endMs } = props.range;
  const drawing = useMemo(
    () => drawHeatmap(rows, { startMs, endMs }, stepMs, height, formatValue),
    [rows, startMs, endMs, stepMs, height, formatValue],
  );
  function toSelection(from: GridCell, to: GridCell): HeatmapSelection {
    const [low, high] = rowEdges(from, to);
    const bounds = { lower: rows[low]?.lower ?? 0, upper: rows[high - 1]?.upper ?? 0 };
    return { ...columnRange(drawing.grid, from.column, to.column), ...bounds };
  }
  function describe(from: GridCell, to: GridCell): ReactElement {
    const { lower, upper } = toSelection(from, to);
    const total = drawing.counts
      .slice(...rowEdges(from, to))
      .flatMap((values) =>
        values.slice(Math.min(from.column, to.column), Math.max(from.column, to.column) + 1),
      )
      .reduce((sum: number, count) => sum + (count ?? 0), 0);
    return (
      <TooltipRow
        name={`${formatValue(lower)} – ${formatValue(upper)}`}
        value={formatNumber(total)}
        isActive
      />
    );
  }
  const canSelect = onSelect !== undefined && rows.length > 0;
  return (
    <div className="chart" style={{ height }}>
      <Plot
        label={label}
        drawing={drawing}
        markers={props.markers}
        valueAt={({ row }) => row + 0.5}
        rowAt={(_, value) => clamp(Math.floor(value), 0, rows.length - 1)}
        rowAbove={({ row }, offset) => clamp(row + offset, 0, rows.length - 1)}
        selectedValues={(from, to) => (canSelect || from === to ? rowEdges(from, to) : [0, drawing.axis.max])}
        onAction={canSelect ? (cell) => onSelect(toSelection(cell, cell)) : undefined}
        onSelect={(from, to) => (canSelect ? onSelect : setTimeRange)(toSelection(from, to))}
        renderTooltip={(cursor) =>
          rows.length > 0 && (canSelect || !cursor.anchor) && describe(cursor.anchor ?? cursor, cursor)
        }
      >
        {selection && <SelectionBox drawing={drawing} rows={rows} selection={selection} />}
      </Plot>
      <ColorScale
        maxCount={drawing.maxCount}
        label={props.scaleLabel ?? `Count per ${toDurationLiteral(stepMs)}`}
      />
    </div>
  );
}

function SelectionBox(props: {
  drawing: PlotDrawing;
  rows: readonly HeatmapRow[];
  selection: HeatmapSelection;
}): ReactElement {
  const { drawing, rows, selection } = props;
  // Comparing the middle of each row tolerates bounds that were rounded for a URL or a query.
  const rowsBelow = (bound: number): number =>
    rows.filter(({ lower, upper }) => (lower + upper) / 2 <= bound).length;
  return (
    <div
      className="chart-selection"
      style={boxStyle(drawing, selection, [rowsBelow(selection.lower), rowsBelow(selection.upper)])}
    />
  );
}

function ColorScale({ maxCount, label }: { maxCount: number; label: string }): ReactElement {
  // Rates can be less than 1.
  const counts = new Set(
    SCALE_LEVELS.map((level) => (maxCount < 1 ? level * maxCount : Math.round(level * maxCount))),
  );
  return (
    <div className="chart-scale">
      {maxCount > 0 && (
        <>
          <span className="truncate">{label}</span>
          {[...counts].map((count) => (
            <span key={count} className="chart-scale-step numeric">
              <span className="swatch" style={{ opacity: countOpacity(count, maxCount) }} />
              {count === 0 ? "> 0" : formatNumber(count)}
            </span>
          ))}
        </>
      )}
    </div>
  );
}
