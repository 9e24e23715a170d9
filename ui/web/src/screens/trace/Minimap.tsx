// An overview of the whole trace. Dragging across it zooms the time axis of the waterfall.

import { type PointerEvent, type ReactElement, useEffect, useRef, useState } from "react";
import { Button } from "../../components/Button";
import { resolveColor, serviceColor } from "../../lib/colors";
import { clamp } from "../../lib/numbers";
import { useElementSize } from "../../lib/useElementSize";
import { useTheme } from "../../state/theme";
import { setParams } from "../../state/url";
import { formatNanos } from "./analysis";
import type { Row } from "./rows";
import { formatZoom, toPosition } from "./timeline";
import { durationNs, type Interval, type Trace } from "./trace";

const HEIGHT = 40;
const MAX_LINE_HEIGHT = 4;
/** A shorter drag is a click, which resets the zoom. */
const MIN_DRAG_WIDTH = 3;

interface MinimapProps {
  trace: Trace;
  /** All rows, including those that are hidden. */
  rows: readonly Row[];
  view: Interval;
  selected: Row | undefined;
}

/** Draws one line for each span. The members of a group share a line. */
function draw(canvas: HTMLCanvasElement, rows: readonly Row[], traceNs: number, width: number): void {
  [canvas.width, canvas.height] = [width * devicePixelRatio, HEIGHT * devicePixelRatio];
  const context = canvas.getContext("2d");
  if (!context) return;
  context.scale(devicePixelRatio, devicePixelRatio);
  const hasOwnLine = (row: Row): boolean => row.type !== "log" && row.parent?.type !== "group";
  const lineHeight = Math.min(MAX_LINE_HEIGHT, (HEIGHT - 1) / rows.filter(hasOwnLine).length);
  // Failures are last, so that no other span covers them.
  const [paths, failures] = [new Map<string, Path2D>(), new Path2D()];
  let line = -1;
  for (const row of rows) {
    if (hasOwnLine(row)) line++;
    const { span } = row;
    if (row.type !== "span" || !span.otlp) continue;
    const path = paths.get(span.service) ?? new Path2D();
    paths.set(span.service, path);
    const [x, barWidth] = [(span.startNs / traceNs) * (width - 1), (durationNs(span) / traceNs) * width];
    const height = Math.max(1, lineHeight * 0.75);
    (span.isFailed ? failures : path).rect(x, line * lineHeight, Math.max(1, barWidth), height);
  }
  for (const [service, path] of paths) {
    context.fillStyle = resolveColor(serviceColor(service));
    context.fill(path);
  }
  context.fillStyle = resolveColor("--error");
  context.fill(failures);
}

export function Minimap({ trace, rows, view, selected }: MinimapProps): ReactElement {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [sizeRef, { width }] = useElementSize();
  const theme = useTheme();
  const whole = { startNs: 0, endNs: Math.max(1, trace.durationNs) };
  useEffect(() => {
    if (canvas.current && width > 0) draw(canvas.current, rows, whole.endNs, width);
  }, [rows, whole.endNs, width, theme]);

  const [drag, setDrag] = useState<[anchorNs: number, pointerNs: number]>();
  const dragged = drag && { startNs: Math.min(...drag), endNs: Math.max(...drag) };
  function pointerTimeNs({ clientX, currentTarget }: PointerEvent): number {
    return clamp((clientX - currentTarget.getBoundingClientRect().left) / width, 0, 1) * whole.endNs;
  }
  function startDrag(event: PointerEvent): void {
    if (event.button !== 0) return;
    event.currentTarget.setPointerCapture(event.pointerId);
    setDrag([pointerTimeNs(event), pointerTimeNs(event)]);
  }
  function finishDrag(): void {
    if (!dragged) return;
    const isClick = (durationNs(dragged) / whole.endNs) * width < MIN_DRAG_WIDTH;
    setParams({ zoom: isClick ? "" : formatZoom(dragged) });
  }

  const isZoomed = durationNs(view) < whole.endNs;
  return (
    <div className="trace-minimap trace-columns">
      <ZoomControls view={isZoomed ? view : undefined} selected={selected} />
      <div
        ref={sizeRef}
        className="trace-track"
        onPointerDown={startDrag}
        onPointerMove={(event) => drag && setDrag([drag[0], pointerTimeNs(event)])}
        onPointerUp={finishDrag}
        onLostPointerCapture={() => setDrag(undefined)}
      >
        <canvas ref={canvas} role="img" aria-label="Minimap" style={{ height: HEIGHT }} />
        {(dragged || isZoomed) && (
          <div className="trace-zoom-window" style={toPosition(dragged ?? view, whole)} />
        )}
      </div>
    </div>
  );
}

/** @param props.view The visible interval, or undefined if it is the whole trace. */
function ZoomControls({
  view,
  selected,
}: {
  view: Interval | undefined;
  selected: Row | undefined;
}): ReactElement {
  const target = selected?.type === "group" ? selected.interval : selected?.span;
  return (
    <div className="row">
      <Button
        isDisabled={!target || durationNs(target) === 0}
        onPress={() => target && setParams({ zoom: formatZoom(target) })}
      >
        Zoom to span
      </Button>
      {view && <Button onPress={() => setParams({ zoom: "" })}>Reset zoom</Button>}
      <span className="secondary truncate">
        {view ? `${formatNanos(durationNs(view))} shown` : "or drag across the minimap"}
      </span>
    </div>
  );
}
