// The pan and zoom of the map. A map point p appears at p × scale + (x, y).

import type { ElementSize } from "../../lib/useElementSize";
import type { Point } from "./graph";

const [MIN_SCALE, MAX_SCALE, MAX_FIT_SCALE] = [0.1, 2.5, 1.15];
const MARGIN = 24;

export interface Viewport extends Point {
  scale: number;
}

export function fitViewport(content: ElementSize, frame: ElementSize): Viewport {
  const scales = [(frame.width - 2 * MARGIN) / content.width, (frame.height - 2 * MARGIN) / content.height];
  const scale = Math.max(MIN_SCALE, Math.min(MAX_FIT_SCALE, ...scales));
  return {
    scale,
    x: (frame.width - content.width * scale) / 2,
    y: (frame.height - content.height * scale) / 2,
  };
}

/** Pans so that the side panel, at its initial width, covers neither the node at `x` nor the next column. */
export function avoidSidePanel(view: Viewport, x: number, frame: ElementSize): Viewport {
  return panViewport(view, Math.min(0, frame.width * 0.33 - (view.x + x * view.scale)), 0);
}

export function panViewport({ x, y, scale }: Viewport, dx: number, dy: number): Viewport {
  return { x: x + dx, y: y + dy, scale };
}

/** Zooms so that `anchor`, a point of the frame, keeps showing the same part of the map. */
export function zoomViewport(view: Viewport, factor: number, anchor: Point): Viewport {
  const scale = Math.max(MIN_SCALE, Math.min(MAX_SCALE, view.scale * factor));
  const move = (axis: keyof Point): number =>
    anchor[axis] - ((anchor[axis] - view[axis]) * scale) / view.scale;
  return { scale, x: move("x"), y: move("y") };
}

/** Pans as little as possible to bring `target` into `frame`. Both are in screen coordinates. */
export function revealInViewport(view: Viewport, target: DOMRect, frame: DOMRect): Viewport {
  const dx =
    Math.max(0, frame.left + MARGIN - target.left) + Math.min(0, frame.right - MARGIN - target.right);
  const dy =
    Math.max(0, frame.top + MARGIN - target.top) + Math.min(0, frame.bottom - MARGIN - target.bottom);
  return panViewport(view, dx, dy);
}
