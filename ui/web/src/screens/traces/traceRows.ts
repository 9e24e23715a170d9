// Converts the response of a trace search to the rows of the results table.

import { findAttribute, type OtlpAttribute } from "../../api/otlp";
import { nanosToMs } from "../../lib/time";

/** The stage that makes a search return the attributes that the rows need. */
export const SELECT_STAGE = "select(name, resource.service.name, status)";

interface SearchSpan {
  spanID: string;
  name: string;
  durationNanos: string;
  attributes?: OtlpAttribute[];
}

export interface SearchTrace {
  traceID: string;
  rootServiceName: string;
  rootTraceName: string;
  startTimeUnixNano: string;
  durationMs: number;
  serviceStats: Record<string, { spanCount: number; errorCount: number }>;
  spanSets: { matched: number; spans: SearchSpan[] }[];
}

export interface SearchData {
  traces: SearchTrace[];
}

export interface MatchedSpan {
  id: string;
  service: string;
  name: string;
  seconds: number;
  isFailed: boolean;
}

export interface TraceRow {
  id: string;
  service: string;
  operation: string;
  startMs: number;
  seconds: number;
  spanCount: number;
  errorCount: number;
  /** The services with the most spans come first. */
  services: string[];
  matchCount: number;
  /** The span to open. It is undefined if every span matches, and the trace then opens at its first failure. */
  match: MatchedSpan | undefined;
}

function toMatchedSpan({ spanID, name, durationNanos, attributes }: SearchSpan): MatchedSpan {
  const seconds = Number(durationNanos) / 1e9;
  return {
    id: spanID,
    service: findAttribute(attributes, "service.name"),
    name,
    seconds,
    isFailed: findAttribute(attributes, "status") === "error",
  };
}

export function toTraceRow(trace: SearchTrace): TraceRow {
  const services = Object.entries(trace.serviceStats).sort(([, a], [, b]) => b.spanCount - a.spanCount);
  const spanCount = services.reduce((sum, [, stats]) => sum + stats.spanCount, 0);
  const matchCount = trace.spanSets.reduce((sum, { matched }) => sum + matched, 0);
  const spans = trace.spanSets.flatMap((set) => set.spans.map(toMatchedSpan));
  return {
    id: trace.traceID,
    service: trace.rootServiceName,
    operation: trace.rootTraceName,
    startMs: nanosToMs(trace.startTimeUnixNano),
    // The API rounds a trace's duration down to milliseconds, but not the durations of its spans.
    seconds: spans.reduce((longest, { seconds }) => Math.max(longest, seconds), trace.durationMs / 1000),
    spanCount,
    errorCount: services.reduce((sum, [, stats]) => sum + stats.errorCount, 0),
    services: services.map(([name]) => name),
    matchCount,
    // Errors propagate to the callers, so the failed span that started last is the closest to the cause.
    match: matchCount < spanCount ? (spans.findLast(({ isFailed }) => isFailed) ?? spans[0]) : undefined,
  };
}
