// Turns classic and native histograms into the rows of a heatmap.

import { parseSampleValue, type SeriesPoint } from "../../api/series";
import type { HeatmapRow } from "../../charts/Heatmap";
import type { Labels } from "../../lib/format";

const MAX_ROWS = 40;

type NativeBucket = [boundaryRule: number, lower: string, upper: string, count: string];

/** A series of a range query, which has floats, native histograms or both. */
export interface HistogramSeries {
  metric: Labels;
  values?: [seconds: number, value: string][];
  histograms?: [seconds: number, histogram: { buckets?: NativeBucket[] }][];
}

interface Bucket {
  seconds: number;
  lower: number;
  upper: number;
  count: number;
}

/** Subtracts from each cumulative `le` bucket the one below it. */
function classicBuckets(result: readonly HistogramSeries[]): Bucket[] {
  const series = result
    .map(({ metric, values = [] }) => ({ upper: parseSampleValue(metric.le ?? "NaN"), values }))
    .filter(({ upper }) => !Number.isNaN(upper))
    .sort((a, b) => a.upper - b.upper);
  const totals = new Map<number, number>();
  return series.flatMap(({ upper, values }, index) => {
    const lower = series[index - 1]?.upper ?? (upper > 0 ? 0 : Number.NEGATIVE_INFINITY);
    return values.map(([seconds, text]) => {
      const [below, total] = [totals.get(seconds) ?? 0, Number(text) || 0];
      totals.set(seconds, Math.max(below, total));
      // Rounding errors of `rate` would otherwise appear as tiny counts.
      return { seconds, lower, upper, count: total - below > total * 1e-9 ? total - below : 0 };
    });
  });
}

function nativeBuckets(result: readonly HistogramSeries[]): Bucket[] {
  return result
    .flatMap(({ histograms = [] }) => histograms)
    .flatMap(([seconds, { buckets = [] }]) =>
      buckets.map(([, lower, upper, count]) => ({
        seconds,
        lower: parseSampleValue(lower),
        upper: parseSampleValue(upper),
        count: Number(count),
      })),
    );
}

/** Returns one row per bucket. Neighboring buckets are merged if there are too many. */
export function toHeatmapRows(result: readonly HistogramSeries[]): HeatmapRow[] {
  const buckets = [...classicBuckets(result), ...nativeBuckets(result)];
  const allBounds = [...new Set(buckets.flatMap(({ lower, upper }) => [lower, upper]))].sort((a, b) => a - b);
  const stride = Math.ceil((allBounds.length - 1) / MAX_ROWS);
  const bounds = allBounds.filter((_, index) => index % stride === 0 || index === allBounds.length - 1);
  const rows = bounds
    .slice(1)
    .map((upper, index) => ({ lower: bounds[index] ?? 0, upper, counts: new Map<number, number>() }));
  for (const { seconds, upper, count } of buckets) {
    const counts = rows.find((row) => upper <= row.upper)?.counts;
    counts?.set(seconds, (counts.get(seconds) ?? 0) + count);
  }
  return rows.map(({ counts, ...row }) => ({
    ...row,
    points: [...counts]
      .map(([seconds, count]): SeriesPoint => [Math.round(seconds * 1000), count])
      .sort((a, b) => a[0] - b[0]),
  }));
}
