// The time axis of the waterfall, and the intervals that are marked on its bars.

import type { TraceAnalysis } from "../../api/generated";
import { clamp, roundUp } from "../../lib/numbers";
import { ANALYSIS_LIMIT } from "./analysis";
import { findNextHop } from "./hops";
import { durationNs, type Interval, type Span, type Trace } from "./trace";

const UNITS = [
  ["s", 1e9],
  ["ms", 1e6],
  ["µs", 1e3],
] as const;

/** Parses the `zoom` parameter. Returns the whole trace if the parameter is missing or invalid. */
export function parseZoom(text: string, traceDurationNs: number): Interval {
  const [, start, end] = /^(\d+)-(\d+)$/.exec(text) ?? [];
  const zoom = { startNs: Number(start), endNs: Math.min(Number(end), traceDurationNs) };
  return zoom.startNs < zoom.endNs ? zoom : { startNs: 0, endNs: Math.max(1, traceDurationNs) };
}

export function formatZoom({ startNs, endNs }: Interval): string {
  return `${Math.floor(startNs)}-${Math.ceil(endNs)}`;
}

/** Returns the position of a time in the view, clamped to between 0 and 100. */
export function toPercent(timeNs: number, view: Interval): number {
  return clamp((timeNs - view.startNs) / durationNs(view), 0, 1) * 100;
}

/** Returns the CSS position of the visible part of an interval. */
export function toPosition(interval: Interval, view: Interval): { left: string; width: string } {
  const left = toPercent(interval.startNs, view);
  return { left: `${left}%`, width: `${toPercent(interval.endNs, view) - left}%` };
}

export function overlaps(a: Interval, b: Interval): boolean {
  return a.startNs <= b.endNs && b.startNs <= a.endNs;
}

/** Returns up to about `maxCount` round times, with enough digits to tell them apart. */
export function chooseTicks(view: Interval, maxCount: number): { timeNs: number; label: string }[] {
  const stepNs = roundUp(Math.max(1, durationNs(view) / Math.max(1, maxCount)));
  const [unit, unitNs] = UNITS.find(([, size]) => view.endNs >= size) ?? ["ns", 1];
  const first = Math.ceil(view.startNs / stepNs);
  return Array.from({ length: Math.floor(view.endNs / stepNs) - first + 1 }, (_, index) => {
    const timeNs = (first + index) * stepNs;
    return { timeNs, label: timeNs === 0 ? "0" : `${timeNs / unitNs} ${unit}` };
  });
}

/** Joins intervals that are at most `maxGapNs` apart. They must be in order of start time. */
export function mergeIntervals(intervals: readonly Interval[], maxGapNs: number): Interval[] {
  const merged: Interval[] = [];
  for (const { startNs, endNs } of intervals) {
    const last = merged.at(-1);
    if (last && startNs - last.endNs <= maxGapNs) last.endNs = Math.max(last.endNs, endNs);
    else merged.push({ startNs, endNs });
  }
  return merged;
}

/** Returns the parts of `whole` that no hole covers. The holes must be in order of start time. */
function subtract(whole: Interval, holes: readonly Interval[]): Interval[] {
  const parts: Interval[] = [];
  let { startNs } = whole;
  for (const hole of [...holes, { startNs: whole.endNs, endNs: whole.endNs }]) {
    const endNs = Math.min(hole.startNs, whole.endNs);
    if (startNs < endNs) parts.push({ startNs, endNs });
    startNs = Math.max(startNs, hole.endNs);
  }
  return parts;
}

/** Returns the parts of a client span or a capture in which the request or its response was in transit. */
export function findNetworkGaps(span: Span): Interval[] {
  const isCall = span.kind === "client" && span.children.some(({ kind }) => kind === "server");
  return isCall || findNextHop(span) ? subtract(span, span.children) : [];
}

/** Returns the intervals in which each span of the critical path was itself delaying the trace. */
export function findCriticalPath(trace: Trace, analysis: TraceAnalysis | undefined): Map<Span, Interval[]> {
  const steps = analysis?.critical_path.steps ?? [];
  const spans = new Set(steps.flatMap(({ span_id }) => trace.byKey.get(span_id) ?? []));
  // If the list is truncated, an unlisted child may be on the path too.
  const mayBeOnPath = (span: Span): boolean => spans.has(span) || steps.length >= ANALYSIS_LIMIT;
  const path = new Map<Span, Interval[]>();
  const endsNs = new Map<Span | undefined, number>();
  for (const span of spans) {
    // A span leaves the path when its parent stops waiting for it. Parents are listed first.
    const endNs = Math.min(span.endNs, endsNs.get(span.parent) ?? span.endNs);
    endsNs.set(span, endNs);
    path.set(span, subtract({ startNs: span.startNs, endNs }, span.children.filter(mayBeOnPath)));
  }
  return path;
}
