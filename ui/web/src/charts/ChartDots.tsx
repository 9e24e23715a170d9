// The clickable points of a chart. They are one tab stop, and the arrow keys move between them.

import { type KeyboardEvent, type ReactElement, useState } from "react";
import { Link } from "../components/Link";
import { formatDateTime } from "../lib/time";
import { useTimeZone } from "../state/timeRange";
import { axisPosition, timeFraction, valueFraction } from "./axes";
import { ChartTooltip, positionStyle } from "./ChartTooltip";
import type { ChartDot } from "./chartTypes";
import type { PlotDrawing } from "./PlotCanvas";

function focusNeighbor(event: KeyboardEvent<HTMLElement>): void {
  const { nextElementSibling, previousElementSibling } = event.currentTarget;
  const neighbor = { ArrowRight: nextElementSibling, ArrowLeft: previousElementSibling }[event.key];
  if (neighbor instanceof HTMLAnchorElement && !event.altKey) neighbor.focus();
}

export function ChartDots(props: { dots: readonly ChartDot[]; drawing: PlotDrawing }): ReactElement {
  const { grid, axis } = props.drawing;
  const timeZone = useTimeZone();
  const [activeIndex, setActiveIndex] = useState(-1);
  const dots = props.dots
    .map((dot) => ({
      ...dot,
      x: timeFraction(grid, dot.timeMs),
      y: valueFraction(axis, axisPosition(axis, dot.value)),
    }))
    .filter(({ x, y }) => x >= 0 && x <= 1 && !Number.isNaN(y))
    .sort((a, b) => a.x - b.x);
  const active = dots[activeIndex];
  return (
    <div>
      {dots.map(({ timeMs, value, label, href, x, y }, index) => (
        <Link
          key={`${timeMs} ${value} ${href}`}
          className={`chart-dot ${y < 0 ? "above" : ""}`}
          style={positionStyle(x, y)}
          href={href}
          aria-label={label}
          tabIndex={index === (active ? activeIndex : 0) ? 0 : -1}
          onKeyDown={focusNeighbor}
          onFocus={() => setActiveIndex(index)}
          onBlur={() => setActiveIndex(-1)}
          onPointerEnter={() => setActiveIndex(index)}
          onPointerLeave={() => setActiveIndex(-1)}
        />
      ))}
      {active && (
        <ChartTooltip x={active.x} y={active.y}>
          <strong>{formatDateTime(active.timeMs, timeZone)}</strong>
          {active.label}
        </ChartTooltip>
      )}
    </div>
  );
}
