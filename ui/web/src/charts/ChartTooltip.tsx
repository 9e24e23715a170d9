// The tooltip of a chart.

import { type ReactElement, type ReactNode, useLayoutEffect, useRef } from "react";
import { createPortal } from "react-dom";
import { Swatch } from "../components/status";
import type { ColorToken } from "../lib/colors";
import { clip } from "../lib/format";
import { clamp } from "../lib/numbers";

const [ANCHOR_GAP, VIEWPORT_MARGIN] = [14, 8];
const MAX_NAME_LENGTH = 300;

/** Returns the style that puts an element at a position that is given as fractions of the plot area. */
export function positionStyle(x: number, y = 0): { left: string; top: string } {
  return { left: `${clamp(x, 0, 1) * 100}%`, top: `${clamp(y, 0, 1) * 100}%` };
}

/** Shows `children` next to a position in the plot area, and within the viewport. */
export function ChartTooltip({
  x,
  y,
  children,
}: {
  x: number;
  y: number;
  children: ReactNode;
}): ReactElement {
  const anchor = useRef<HTMLSpanElement>(null);
  const tooltip = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    if (!anchor.current || !tooltip.current) return;
    const { left, top } = anchor.current.getBoundingClientRect();
    const { offsetWidth: width, offsetHeight: height, style } = tooltip.current;
    const [maxLeft, maxTop] = [innerWidth - width - VIEWPORT_MARGIN, innerHeight - height - VIEWPORT_MARGIN];
    const beside = left + ANCHOR_GAP <= maxLeft ? left + ANCHOR_GAP : left - ANCHOR_GAP - width;
    const below = top + ANCHOR_GAP <= maxTop ? top + ANCHOR_GAP : top - ANCHOR_GAP - height;
    style.translate = `${Math.round(Math.max(VIEWPORT_MARGIN, beside))}px ${Math.round(clamp(below, VIEWPORT_MARGIN, maxTop))}px`;
  });
  return (
    <span ref={anchor} className="chart-anchor" style={positionStyle(x, y)}>
      {createPortal(
        // The attribute keeps a modal dialog from hiding the tooltip from screen readers.
        <div
          ref={tooltip}
          className="chart-tooltip"
          role="tooltip"
          aria-live="polite"
          data-react-aria-top-layer
        >
          {children}
        </div>,
        document.body,
      )}
    </span>
  );
}

interface TooltipRowProps {
  name: string;
  value: string;
  color?: ColorToken;
  isActive?: boolean;
}

export function TooltipRow({ name, value, color, isActive }: TooltipRowProps): ReactElement {
  return (
    <div className={`chart-tooltip-row ${isActive ? "active" : ""}`}>
      {color && <Swatch color={color} />}
      <span className={isActive ? "" : "truncate"}>{clip(name, MAX_NAME_LENGTH)}</span>
      <span className="numeric">{value}</span>
    </div>
  );
}
