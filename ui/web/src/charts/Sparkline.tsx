// A small chart without axes.

import type { ReactElement } from "react";
import type { SeriesPoint } from "../api/series";
import { type ColorToken, cssColor } from "../lib/colors";
import type { TimeRange } from "../lib/time";
import "./Sparkline.css";

interface SparklineProps {
  points: readonly SeriesPoint[];
  /** The time axis. Sparklines with the same range and width are aligned. */
  range: TimeRange;
  /** Points that are further apart are not connected. */
  stepMs: number;
  color?: ColorToken;
  /** The least value of the top edge, which keeps noise near zero from looking large. */
  minPeak?: number;
  /** Draws a vertical line, such as at the onset of an incident. */
  markerMs?: number;
  height?: number;
}

/** Draws a series across the width of its container. It is decorative, so state its value in text too. */
export function Sparkline(props: SparklineProps): ReactElement {
  const { range, stepMs, color = "--series-0", minPeak = 0, markerMs, height = 20 } = props;
  const points = props.points.filter(([timeMs, value]) => Number.isFinite(value) && timeMs >= range.startMs);
  const values = points.map(([, value]) => value);
  const [low, high] = [Math.min(0, ...values), Math.max(minPeak, ...values)];
  const x = (timeMs: number): string =>
    (((timeMs - range.startMs) / (range.endMs - range.startMs)) * 100).toFixed(2);
  const y = (value: number): string =>
    (height - 1 - ((value - low) / (high - low || 1)) * (height - 2)).toFixed(1);
  let [line, area] = ["", ""];
  points.forEach(([timeMs, value], index) => {
    const isConnected = (other?: SeriesPoint): boolean =>
      !!other && Math.abs(other[0] - timeMs) < 1.5 * stepMs;
    const point = `${x(timeMs)},${y(value)}`;
    line += isConnected(points[index - 1]) ? `L${point}` : `M${point}h0`;
    area += `${isConnected(points[index - 1]) ? "" : `M${x(timeMs)},${y(0)}`}L${point}`;
    area += isConnected(points[index + 1]) ? "" : `V${y(0)}Z`;
  });
  return (
    <svg
      className="sparkline"
      viewBox={`0 0 100 ${height}`}
      preserveAspectRatio="none"
      style={{ height, color: cssColor(color) }}
      aria-hidden
    >
      <path className="sparkline-area" d={area} />
      {markerMs !== undefined && <path className="sparkline-marker" d={`M${x(markerMs)},0V${height}`} />}
      <path className="sparkline-line" d={line} />
    </svg>
  );
}
