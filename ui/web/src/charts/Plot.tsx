// The parts that all charts share: the canvas, markers, the crosshair, the selection and the tooltip.

import { type CSSProperties, type ReactElement, type ReactNode, useMemo } from "react";
import { cssColor } from "../lib/colors";
import { clip } from "../lib/format";
import { clamp } from "../lib/numbers";
import { useStore } from "../lib/store";
import { formatClock, formatDateTime, type TimeRange } from "../lib/time";
import { useElementSize } from "../lib/useElementSize";
import { useTimeZone } from "../state/timeRange";
import { type AxisTick, CHARACTER_WIDTH, placeLabels, timeFraction, valueFraction } from "./axes";
import { ChartTooltip, positionStyle, TooltipRow } from "./ChartTooltip";
import type { ChartMarker } from "./chartTypes";
import { columnRange, type GridCell } from "./grid";
import { PlotCanvas, type PlotDrawing } from "./PlotCanvas";
import { crosshairTime, type PlotBehavior, type PlotCursor, usePlotCursor } from "./usePlotCursor";
import "./charts.css";

/** In pixels. Digits are wider than the average character. */
const DIGIT_WIDTH = 7.2;
/** Most charts get the same width for their value axis, which aligns their time axes. */
const MIN_AXIS_WIDTH = 52;
const MAX_MARKER_LABEL_LENGTH = 32;
const MAX_TOOLTIP_MARKERS = 4;
/** The tooltip names the markers within this fraction of the width from the cursor. */
const MARKER_REACH = 0.01;
const KEYBOARD_HELP = "Arrow keys move the cursor, Shift and arrow keys select, and Enter acts.";

interface PlotProps extends PlotBehavior {
  label: string;
  /** Memoize it: the canvas is drawn again when its identity changes. */
  drawing: PlotDrawing;
  markers?: readonly ChartMarker[];
  /** Returns the position of a cell on the value axis. */
  valueAt(cell: GridCell): number | undefined;
  /** Returns the interval on the value axis that a selection covers. By default, it has the full height. */
  selectedValues?(from: GridCell, to: GridCell): [low: number, high: number];
  renderTooltip(cursor: PlotCursor): ReactNode;
  renderHighlight?(cell: GridCell): ReactNode;
  /** Elements that are positioned within the plot area. */
  children?: ReactNode;
}

/** Returns the style of a box in the plot area. */
export function boxStyle(
  { grid, axis }: PlotDrawing,
  { startMs, endMs }: TimeRange,
  [low, high] = [axis.min, axis.max],
): CSSProperties {
  const [top, left] = [valueFraction(axis, high), timeFraction(grid, startMs)];
  const [bottom, right] = [1 - valueFraction(axis, low), 1 - timeFraction(grid, endMs)];
  return { inset: [top, right, bottom, left].map((fraction) => `${clamp(fraction, 0, 1) * 100}%`).join(" ") };
}

function axisWidth(ticks: readonly AxisTick[]): number {
  return Math.max(MIN_AXIS_WIDTH, ...ticks.map(({ label }) => Math.ceil(label.length * DIGIT_WIDTH) + 4));
}

export function Plot(props: PlotProps): ReactElement {
  const { drawing, children } = props;
  const { grid, axis } = drawing;
  const [ref, size] = useElementSize();
  const markers = (props.markers ?? []).filter(
    ({ timeMs }) => timeMs >= grid.startMs && timeMs <= grid.endMs,
  );
  const top = markers.length > 0 ? 20 : 8;
  const left = axisWidth(axis.ticks);
  const right = drawing.rightTicks ? axisWidth(drawing.rightTicks) : 16;
  const insets = useMemo(() => ({ top, right, bottom: 20, left }), [top, right, left]);
  return (
    <div ref={ref} className="chart-plot">
      {size.width > 0 && <PlotCanvas drawing={drawing} size={size} insets={insets} />}
      <div className="chart-area" style={insets}>
        <Markers markers={markers} range={grid} width={size.width - left - insets.right} />
        <Crosshair range={grid} />
        <CursorLayer {...props} markers={markers} />
        {children}
      </div>
    </div>
  );
}

function Markers(props: { markers: readonly ChartMarker[]; range: TimeRange; width: number }): ReactNode {
  const labels = props.markers
    // Colored markers, and then the newest ones, get the space for a label first.
    .toSorted((a, b) => Number(!a.color) - Number(!b.color) || b.timeMs - a.timeMs)
    .map(({ timeMs, label, color = "--secondary" }) => {
      const [text, fraction] = [clip(label, MAX_MARKER_LABEL_LENGTH), timeFraction(props.range, timeMs)];
      return { text, color, fraction, x: fraction * props.width, width: text.length * CHARACTER_WIDTH + 8 };
    });
  const sides = placeLabels(labels, props.width);
  return labels.map(({ text, color, fraction }, index) => (
    <div key={index} className="chart-marker" style={{ ...positionStyle(fraction), color: cssColor(color) }}>
      {sides[index] && <span className={sides[index]}>{text}</span>}
    </div>
  ));
}

function Crosshair({ range }: { range: TimeRange }): ReactNode {
  const x = timeFraction(range, useStore(crosshairTime) ?? Number.NaN);
  return x >= 0 && x <= 1 && <div className="chart-crosshair" style={positionStyle(x)} />;
}

function CursorLayer(props: PlotProps): ReactElement {
  const { label, drawing, onAction, selectedValues, renderHighlight } = props;
  const [cursor, handlers] = usePlotCursor(drawing, props);
  const range = cursor && columnRange(drawing.grid, (cursor.anchor ?? cursor).column, cursor.column);
  return (
    <>
      {cursor && !cursor.anchor && renderHighlight?.(cursor)}
      {cursor && range && (cursor.anchor || drawing.grid.isBinned) && (
        <div
          className={cursor.anchor ? "chart-selection" : "chart-cell"}
          style={boxStyle(drawing, range, selectedValues?.(cursor.anchor ?? cursor, cursor))}
        />
      )}
      {cursor && range && <CursorTooltip {...props} cursor={cursor} range={range} />}
      <div
        {...handlers}
        className={`chart-surface ${onAction ? "actionable" : ""}`}
        role="application"
        aria-roledescription="chart"
        aria-label={label}
        aria-description={KEYBOARD_HELP}
        // biome-ignore lint/a11y/noNoninteractiveTabindex: the chart handles the arrow keys
        tabIndex={0}
      />
    </>
  );
}

function CursorTooltip(props: PlotProps & { cursor: PlotCursor; range: TimeRange }): ReactElement {
  const { drawing, markers = [], cursor, range, valueAt, renderTooltip } = props;
  const { grid, axis } = drawing;
  const timeZone = useTimeZone();
  const [start, end] = [formatDateTime(range.startMs, timeZone), formatDateTime(range.endMs, timeZone)];
  const isSameDay = start.slice(0, 10) === end.slice(0, 10);
  const bin = columnRange(grid, cursor.column, cursor.column);
  const reachMs = Math.max(grid.stepMs / 2, (grid.endMs - grid.startMs) * MARKER_REACH);
  const nearby = markers.filter(({ timeMs }) => Math.abs(timeMs - (bin.startMs + bin.endMs) / 2) <= reachMs);
  const y = cursor.pointerY ?? valueFraction(axis, valueAt(cursor) ?? axis.max);
  return (
    <ChartTooltip x={timeFraction(grid, bin.endMs)} y={y}>
      <strong>{start === end ? start : `${start} – ${isSameDay ? end.slice(11) : end}`}</strong>
      {renderTooltip(cursor)}
      {nearby.slice(0, MAX_TOOLTIP_MARKERS).map(({ label, timeMs }) => (
        <TooltipRow key={`${timeMs} ${label}`} name={label} value={formatClock(timeMs, timeZone)} />
      ))}
    </ChartTooltip>
  );
}
