// A frame that fits its content, and lets the user pan and zoom with the pointer or the keyboard.

import { Maximize, ZoomIn, ZoomOut } from "lucide-react";
import {
  type FocusEvent,
  type KeyboardEvent,
  type PointerEvent,
  type ReactElement,
  type ReactNode,
  useState,
  type WheelEvent,
} from "react";
import { IconButton } from "../../components/Button";
import { type ElementSize, useElementSize } from "../../lib/useElementSize";
import type { Point } from "./graph";
import {
  avoidSidePanel,
  fitViewport,
  panViewport,
  revealInViewport,
  type Viewport,
  zoomViewport,
} from "./viewport";

const ZOOM_STEP = 1.25;
const PAN_STEP = 64;

interface PanZoomProps {
  size: ElementSize;
  /** The point that the side panel describes. */
  selected: Point | undefined;
  children: ReactNode;
}

export function PanZoom({ size, selected, children }: PanZoomProps): ReactElement {
  const [frameRef, frame] = useElementSize();
  const [customView, setCustomView] = useState<Viewport>();
  const centered = fitViewport(size, frame);
  const fitted = selected ? avoidSidePanel(centered, selected.x, frame) : centered;
  const view = customView ?? fitted;
  const update = (change: (old: Viewport) => Viewport): void => setCustomView((old) => change(old ?? fitted));
  const pan = (dx: number, dy: number): void => update((old) => panViewport(old, dx, dy));
  const zoom = (factor: number, anchor = { x: frame.width / 2, y: frame.height / 2 }): void =>
    update((old) => zoomViewport(old, factor, anchor));
  const fit = (): void => setCustomView(undefined);

  function onKeyDown(event: KeyboardEvent): void {
    const action = {
      ArrowLeft: () => pan(PAN_STEP, 0),
      ArrowRight: () => pan(-PAN_STEP, 0),
      ArrowUp: () => pan(0, PAN_STEP),
      ArrowDown: () => pan(0, -PAN_STEP),
      "+": () => zoom(ZOOM_STEP),
      "-": () => zoom(1 / ZOOM_STEP),
      "0": fit,
    }[event.key];
    if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    action();
  }
  function onPointerDown({ target, currentTarget, pointerId }: PointerEvent): void {
    if (!(target instanceof Element && target.closest("button"))) currentTarget.setPointerCapture(pointerId);
  }
  function onPointerMove({ currentTarget, pointerId, movementX, movementY }: PointerEvent): void {
    if (currentTarget.hasPointerCapture(pointerId)) pan(movementX, movementY);
  }
  function onWheel({ currentTarget, clientX, clientY, deltaY }: WheelEvent): void {
    const { left, top } = currentTarget.getBoundingClientRect();
    zoom(Math.exp(-deltaY / 500), { x: clientX - left, y: clientY - top });
  }
  function onFocus({ target, currentTarget }: FocusEvent): void {
    if (!target.matches(".map-content :focus-visible")) return;
    const next = revealInViewport(
      view,
      target.getBoundingClientRect(),
      currentTarget.getBoundingClientRect(),
    );
    if (Math.abs(next.x - view.x) + Math.abs(next.y - view.y) > 1) setCustomView(next);
  }

  const transform = `translate(${view.x}px, ${view.y}px) scale(${view.scale})`;
  return (
    <div
      ref={frameRef}
      className="map-frame"
      {...{ onKeyDown, onPointerDown, onPointerMove, onWheel, onFocus }}
    >
      {frame.width > 0 && (
        <div className="map-content" style={{ transform }}>
          {children}
        </div>
      )}
      <div className="map-controls">
        <IconButton icon={ZoomIn} label="Zoom in" onPress={() => zoom(ZOOM_STEP)} />
        <IconButton icon={ZoomOut} label="Zoom out" onPress={() => zoom(1 / ZOOM_STEP)} />
        <IconButton icon={Maximize} label="Fit to the screen" onPress={fit} />
      </div>
    </div>
  );
}
