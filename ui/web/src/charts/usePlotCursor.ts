// The cursor and the selection of a chart, which the pointer and the keyboard both operate.

import {
  type DOMAttributes,
  type KeyboardEvent,
  type PointerEvent,
  useEffect,
  useRef,
  useState,
} from "react";
import { clamp } from "../lib/numbers";
import { createStore } from "../lib/store";
import { columnAt, columnRange, type GridCell } from "./grid";
import type { PlotDrawing } from "./PlotCanvas";

const MIN_DRAG_DISTANCE = 5;

/** The time under the cursor of any chart. */
export const crosshairTime = createStore<number | undefined>(undefined);

/** The ways in which charts differ for the cursor. */
export interface PlotBehavior {
  /** Returns the row for a position on the value axis. */
  rowAt(column: number, value: number): number;
  /** Returns the row that is `offset` rows above a cell. */
  rowAbove(cell: GridCell, offset: number): number;
  /** Called for a click or for Enter. */
  onAction?(cell: GridCell): void;
  /** Called with opposite corners after a drag, or for Enter after Shift and arrow keys. */
  onSelect(from: GridCell, to: GridCell): void;
}

export interface PlotCursor extends GridCell {
  /** The cell where the selection in progress began. */
  anchor?: GridCell;
  /** The pointer's distance from the top, as a fraction of the height. The keyboard cursor has none. */
  pointerY?: number;
}

function cursorAtPointer(
  event: PointerEvent,
  { grid, axis }: PlotDrawing,
  behavior: PlotBehavior,
): PlotCursor {
  const { left, top, width, height } = event.currentTarget.getBoundingClientRect();
  const [x, y] = [clamp((event.clientX - left) / width, 0, 1), clamp((event.clientY - top) / height, 0, 1)];
  const column = columnAt(grid, grid.startMs + x * (grid.endMs - grid.startMs));
  return { column, row: behavior.rowAt(column, axis.max - y * (axis.max - axis.min)), pointerY: y };
}

function cellAfterKey(
  key: string,
  cell: GridCell,
  columns: number,
  behavior: PlotBehavior,
): GridCell | undefined {
  const page = Math.ceil(columns / 10);
  const right = { ArrowLeft: -1, ArrowRight: 1, PageUp: -page, PageDown: page, Home: -columns, End: columns }[
    key
  ];
  const up = { ArrowUp: 1, ArrowDown: -1 }[key];
  if (!right && !up) return undefined;
  const column = clamp(cell.column + (right ?? 0), 0, columns - 1);
  return { column, row: behavior.rowAbove({ column, row: cell.row }, up ?? 0) };
}

/** Returns the cursor, and the event handlers of the plot area. */
export function usePlotCursor(
  drawing: PlotDrawing,
  behavior: PlotBehavior,
): [PlotCursor | undefined, DOMAttributes<HTMLElement>] {
  const { grid, axis } = drawing;
  const [cursor, setCursor] = useState<PlotCursor>();
  const press = useRef<{ x: number; y: number; cell: GridCell }>(undefined);
  const bin = cursor && columnRange(grid, cursor.column, cursor.column);
  const timeMs = bin && (bin.startMs + bin.endMs) / 2;
  useEffect(() => {
    if (timeMs === undefined) return;
    crosshairTime.set(timeMs);
    return () => crosshairTime.set(undefined);
  }, [timeMs]);

  function track(event: PointerEvent): PlotCursor {
    const start = press.current;
    const isDrag = start && Math.hypot(event.clientX - start.x, event.clientY - start.y) >= MIN_DRAG_DISTANCE;
    return { ...cursorAtPointer(event, drawing, behavior), anchor: isDrag ? start.cell : undefined };
  }
  function finish({ anchor, ...cell }: PlotCursor): void {
    press.current = undefined;
    setCursor(cell);
    if (anchor) behavior.onSelect(anchor, cell);
    else behavior.onAction?.(cell);
  }
  function cancel(): void {
    press.current = undefined;
    setCursor(undefined);
  }
  const lastCell = (): GridCell => ({
    column: grid.columns - 1,
    row: behavior.rowAt(grid.columns - 1, axis.max),
  });
  function onKeyDown(event: KeyboardEvent): void {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const from: PlotCursor = cursor ?? lastCell();
    const to = cellAfterKey(event.key, from, grid.columns, behavior);
    if (to) setCursor({ ...to, anchor: event.shiftKey ? (from.anchor ?? from) : undefined });
    else if (event.key === "Enter") finish(from);
    else if (event.key === "Escape" && cursor?.anchor) cancel();
    else return;
    event.preventDefault();
  }
  const handlers: DOMAttributes<HTMLElement> = {
    onPointerDown(event) {
      if (event.button !== 0) return;
      event.currentTarget.setPointerCapture(event.pointerId);
      press.current = { x: event.clientX, y: event.clientY, cell: cursorAtPointer(event, drawing, behavior) };
    },
    onPointerMove: (event) => setCursor(track(event)),
    onPointerUp: (event) => press.current && finish(track(event)),
    onPointerLeave: cancel,
    onFocus: () => press.current || setCursor(lastCell()),
    onBlur: cancel,
    onKeyDown,
  };
  return [cursor && cursor.column < grid.columns ? cursor : undefined, handlers];
}
