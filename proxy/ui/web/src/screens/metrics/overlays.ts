// Prepares the exemplars and the usual range that a graph shows along with its series.

import { parseSampleValue, type SeriesPoint, type TimeSeries } from "../../api/series";
import type { Labels } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { labelValue, seriesKey } from "./legend";

const MAX_EXEMPLARS = 48;
const TRACE_ID_LABELS = ["trace_id", "traceID", "traceId", "TraceID"];
/** The half width of the usual range. Four median absolute deviations are about 2.7 standard deviations. */
const USUAL_DEVIATIONS = 4;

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

/** Returns the largest exemplar of each slice of the range, among those that belong to the shown series. */
export function selectExemplars(
  data: readonly ExemplarSeries[],
  shown: readonly TimeSeries[],
  { startMs, endMs }: TimeRange,
): TraceExemplar[] {
  const isShown = ({ seriesLabels }: ExemplarSeries): boolean =>
    shown.some(({ labels }) =>
      Object.entries(labels).every(([name, value]) => labelValue(seriesLabels, name) === value),
    );
  const largest = new Map<number, TraceExemplar>();
  for (const { labels, value: text, timestamp } of data
    .filter(isShown)
    .flatMap(({ exemplars }) => exemplars)) {
    const traceId = TRACE_ID_LABELS.map((name) => labels[name]).find(Boolean);
    const [timeMs, value] = [timestamp * 1000, parseSampleValue(text)];
    const slice = Math.floor(((timeMs - startMs) / (endMs - startMs)) * MAX_EXEMPLARS);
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
  const key = seriesKey({ ...series.labels, __name__: "" });
  const pointsIn = (result: readonly TimeSeries[]): readonly SeriesPoint[] =>
    result.find(({ labels }) => seriesKey(labels) === key)?.points ?? [];
  const [median, deviation] = [pointsIn(medians), new Map(pointsIn(deviations))];
  if (median.length === 0) return undefined;
  const floor = [...series.points, ...median].some(([, value]) => value < 0) ? Number.NEGATIVE_INFINITY : 0;
  const edge = (factor: number): SeriesPoint[] =>
    median.map(([timeMs, value]) => [
      timeMs,
      Math.max(floor, value + factor * (deviation.get(timeMs) ?? Number.NaN)),
    ]);
  return { lower: edge(-USUAL_DEVIATIONS), upper: edge(USUAL_DEVIATIONS) };
}
