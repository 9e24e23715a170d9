// Prepares the exemplars and the usual range that a graph shows along with its series.

import { parseSampleValue, type SeriesPoint, type TimeSeries } from "../../api/series";
import type { Labels } from "../../lib/format";
import { labelsKey } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { labelValue } from "./legend";

/** The number of time slices that each show one exemplar. */
const [TYPICAL_SLICES, OUTLIER_SLICES] = [36, 12];
const TRACE_ID_LABELS = ["trace_id", "traceID", "traceId", "TraceID"];
/** The half width of the usual range. Four median absolute deviations are about 2.7 standard deviations. */
const USUAL_DEVIATIONS = 4;
/** The least half width as a fraction of the median, which keeps the range of a steady series visible. */
const MIN_USUAL_MARGIN = 0.05;

/** An entry of the response of `/api/v1/query_exemplars`. */
export interface ExemplarSeries {
  seriesLabels: Labels;
  exemplars: { labels: Labels; value: string; timestamp: number }[];
}

export interface TraceExemplar {
  timeMs: number;
  value: number;
  traceId: string;
  spanId?: string;
}

export interface UsualRange {
  lower: SeriesPoint[];
  upper: SeriesPoint[];
}

/**
 * Returns the largest exemplar of each slice of the range, among those that belong to the shown series. Exemplars
 * above `outlierValue` compete separately, so that they do not displace the typical ones.
 */
export function selectExemplars(
  data: readonly ExemplarSeries[],
  shown: readonly TimeSeries[],
  { startMs, endMs }: TimeRange,
  outlierValue: number,
): TraceExemplar[] {
  const isShown = ({ seriesLabels }: ExemplarSeries): boolean =>
    shown.some(({ labels }) =>
      Object.entries(labels).every(([name, value]) => labelValue(seriesLabels, name) === value),
    );
  const largest = new Map<string, TraceExemplar>();
  for (const { labels, value: text, timestamp } of data
    .filter(isShown)
    .flatMap(({ exemplars }) => exemplars)) {
    const traceId = TRACE_ID_LABELS.map((name) => labels[name]).find(Boolean);
    const [timeMs, value] = [timestamp * 1000, parseSampleValue(text)];
    const slices = value > outlierValue ? OUTLIER_SLICES : TYPICAL_SLICES;
    const slice = `${Math.floor(((timeMs - startMs) / (endMs - startMs)) * slices)}/${slices}`;
    if (traceId && value > (largest.get(slice)?.value ?? Number.NEGATIVE_INFINITY)) {
      largest.set(slice, { timeMs, value, traceId, spanId: labels.span_id });
    }
  }
  return [...largest.values()];
}

/** Returns the band around the seasonal median of a series, or undefined if it has no history. */
export function usualRange(
  series: TimeSeries,
  medians: readonly TimeSeries[],
  deviations: readonly TimeSeries[],
): UsualRange | undefined {
  // The seasonal functions drop the metric name.
  const key = labelsKey({ ...series.labels, __name__: "" });
  const pointsIn = (result: readonly TimeSeries[]): readonly SeriesPoint[] =>
    result.find(({ labels }) => labelsKey(labels) === key)?.points ?? [];
  const [median, deviation] = [pointsIn(medians), new Map(pointsIn(deviations))];
  if (median.length === 0) return undefined;
  const floor = [...series.points, ...median].some(([, value]) => value < 0) ? Number.NEGATIVE_INFINITY : 0;
  const edge = (sign: number): SeriesPoint[] =>
    median.map(([timeMs, value]) => {
      const margin = Math.max(
        USUAL_DEVIATIONS * (deviation.get(timeMs) ?? 0),
        MIN_USUAL_MARGIN * Math.abs(value),
      );
      return [timeMs, Math.max(floor, value + sign * margin)];
    });
  return { lower: edge(-1), upper: edge(1) };
}
