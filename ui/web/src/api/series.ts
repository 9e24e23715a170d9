// Range queries in PromQL, LogQL and TraceQL, and their results in one common form.

import type { Labels } from "../lib/format";
import { msToNanos, type TimeRange } from "../lib/time";
import type { ApiRequest } from "./client";
import type { QueryLanguage } from "./generated";
import { formatOtlpValue, type OtlpAttribute } from "./otlp";

export type RangeQueryLanguage = Exclude<QueryLanguage, "pyroscope">;

/** The languages of the query editor. SQL and profile queries have no range queries. */
export type EditorLanguage = QueryLanguage | "sql";

export const LANGUAGE_NAMES = {
  promql: "PromQL",
  logql: "LogQL",
  traceql: "TraceQL",
  sql: "SQL",
  pyroscope: "Profile",
} as const;

/** The screen that runs the queries of each language. */
export const LANGUAGE_SCREENS = { promql: "metrics", logql: "logs", traceql: "traces", sql: "sql" } as const;

/** A point as Unix milliseconds and a value. */
export type SeriesPoint = readonly [timeMs: number, value: number];

export interface TimeSeries {
  labels: Labels;
  points: readonly SeriesPoint[];
}

/** The `data` of a Prometheus or Loki range query. */
export interface MatrixData {
  resultType: string;
  result: { metric: Labels; values?: [number, string][] }[];
}

/** The `data` of a Prometheus or Loki instant query. */
export interface VectorData {
  result: { metric: Labels; value: [number, string] }[];
}

/** The body of a TraceQL metrics query. Its JSON omits fields that are zero or empty. */
export interface TraceMetricsData {
  series?: {
    labels?: OtlpAttribute[];
    samples?: { timestampMs: string; value?: number | string }[];
  }[];
}

export type RangeQueryData = MatrixData | TraceMetricsData;

/** Returns the `start` and `end` parameters in Unix seconds. */
export function secondsParams({ startMs, endMs }: TimeRange): { start: number; end: number } {
  return { start: startMs / 1000, end: endMs / 1000 };
}

export const MAX_METRIC_NAMES = 10_000;

export function metricNamesRequest(params?: ApiRequest["params"]): ApiRequest {
  return { path: "/api/v1/label/__name__/values", params: { ...params, limit: MAX_METRIC_NAMES } };
}

export function rangeQueryRequest(
  language: RangeQueryLanguage,
  query: string,
  range: TimeRange,
  stepMs: number,
  // Aligned steps keep a chart's shape from changing on every refresh.
  alignmentMs = stepMs,
): ApiRequest {
  const startMs = Math.floor(range.startMs / alignmentMs) * alignmentMs;
  const nanos = { start: msToNanos(startMs), end: msToNanos(range.endMs), step: `${stepMs / 1000}s` };
  if (language === "logql") return { path: "/loki/api/v1/query_range", params: { query, ...nanos } };
  if (language === "traceql")
    return { path: "/tempo/api/metrics/query_range", params: { q: query, ...nanos } };
  return {
    path: "/api/v1/query_range",
    params: { query, ...secondsParams({ ...range, startMs }), step: stepMs / 1000 },
  };
}

/** Parses a sample value, including Prometheus's `+Inf` and `-Inf`. */
export function parseSampleValue(text: string): number {
  const value = Number(text);
  return Number.isNaN(value) ? Number(text.replace("Inf", "Infinity")) : value;
}

export function toTimeSeries(data: RangeQueryData): TimeSeries[] {
  if ("result" in data) {
    return data.result.map(({ metric, values = [] }) => ({
      labels: metric ?? {},
      // Destructuring would create an iterator for each point.
      points: values.map((point) => [Math.round(point[0] * 1000), parseSampleValue(point[1])]),
    }));
  }
  return (data.series ?? []).map(({ labels = [], samples = [] }) => ({
    labels: Object.fromEntries(labels.map(({ key, value }) => [key, formatOtlpValue(value)])),
    points: samples.map(({ timestampMs, value = 0 }) => [Number(timestampMs), Number(value)]),
  }));
}
