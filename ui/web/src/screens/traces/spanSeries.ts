// Converts TraceQL metrics for the charts, and a box on the heatmap to a URL parameter and a condition.

import type { SeriesPoint, TimeSeries } from "../../api/series";
import type { HeatmapRow, HeatmapSelection } from "../../charts/Heatmap";

const NANOS_PER_SECOND = 1e9;

export function sumSeries(series: readonly TimeSeries[]): SeriesPoint[] {
  const sums = new Map<number, number>();
  for (const [timeMs, value] of series.flatMap(({ points }) => points)) {
    sums.set(timeMs, (sums.get(timeMs) ?? 0) + value);
  }
  return [...sums].sort(([a], [b]) => a - b);
}

/**
 * Returns the rows of `histogram_over_time(duration)`. The label `__bucket` is an upper bound in seconds, which is a
 * power of two in nanoseconds. The response omits empty buckets, but the axis needs them.
 */
export function toDurationRows(series: readonly TimeSeries[]): HeatmapRow[] {
  const buckets = new Map(
    series.map(({ labels, points }) => [
      Math.round(Math.log2(Number(labels.__bucket) * NANOS_PER_SECOND)),
      points,
    ]),
  );
  const rows: HeatmapRow[] = [];
  for (let exponent = Math.min(...buckets.keys()); exponent <= Math.max(...buckets.keys()); exponent++) {
    const upper = 2 ** exponent / NANOS_PER_SECOND;
    rows.push({ lower: upper / 2, upper, points: buckets.get(exponent) ?? [] });
  }
  return rows;
}

function toNanos(seconds: number): number {
  return Math.round(seconds * NANOS_PER_SECOND);
}

/** Formats the times in milliseconds and the durations in nanoseconds. */
export function formatBox({ startMs, endMs, lower, upper }: HeatmapSelection): string {
  return [Math.round(startMs), Math.round(endMs), toNanos(lower), toNanos(upper)].join("_");
}

export function parseBox(text: string): HeatmapSelection | undefined {
  if (!/^(\d{1,13}_){2}\d{1,18}_\d{1,18}$/.test(text)) return undefined;
  const [startMs = 0, endMs = 0, lower = 0, upper = 0] = text.split("_").map(Number);
  if (startMs >= endMs || lower >= upper) return undefined;
  return { startMs, endMs, lower: lower / NANOS_PER_SECOND, upper: upper / NANOS_PER_SECOND };
}

export function durationCondition({ lower, upper }: HeatmapSelection): string {
  return `duration > ${toNanos(lower)}ns && duration <= ${toNanos(upper)}ns`;
}
