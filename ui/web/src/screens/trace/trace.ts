// Arranges the spans of a trace in a tree. Nothing here recurses, because a trace can be 50,000 spans deep.

import type { TraceAnalysis } from "../../api/generated";
import {
  findAttribute,
  type OtlpAttribute,
  type OtlpSpan,
  type OtlpTrace,
  type SPAN_KINDS,
  spanKind,
  spanStatus,
} from "../../api/otlp";
import { listSpans } from "./analysis";

/** Descriptions of the values of `tricord.inferred_parent`. */
const INFERENCE_EVIDENCE = new Map([
  ["tcp_sequence", "TCP sequence numbers"],
  ["syscall_trace_id", "system calls of the same thread"],
  ["request_id", "the request ID"],
  ["trace_header", "the trace header"],
  ["rpc_id", "the RpcID path"],
  ["pinpoint_depth", "Pinpoint's call depth"],
  ["shared_id", "the span ID that it shared with its client span"],
]);

/** Nanoseconds since the start of the trace. */
export interface Interval {
  startNs: number;
  endNs: number;
}

export interface Span extends Interval {
  id: string;
  /** The ID, with a suffix if an earlier span has the same ID. */
  key: string;
  name: string;
  service: string;
  kind: (typeof SPAN_KINDS)[number];
  isFailed: boolean;
  /** The clock correction that the span's times include. */
  shiftNs: number;
  parent?: Span;
  /** The children in order of start time. */
  children: Span[];
  /** The span as it was sent. A missing span, which is known only from its children, has none. */
  otlp?: OtlpSpan;
  resource: readonly OtlpAttribute[];
  /** The name and version of the instrumentation scope. */
  scope: string;
  /** The point at which DeepFlow captured the request. It is undefined for an application's span. */
  observationPoint?: string;
  /** The evidence from which the server inferred the parent. */
  inferredFrom?: string;
}

export interface Trace {
  /** 32 hex digits, even if the trace was looked up by its native ID. */
  id: string;
  /** The ID in the format of a SkyWalking, Pinpoint or CAT agent, if it differs from `id`. */
  nativeId: string | undefined;
  /** All spans, with parents before their children. */
  spans: Span[];
  byKey: Map<string, Span>;
  roots: Span[];
  /** The span that names the trace. */
  mainSpan: Span | undefined;
  startUnixNanos: bigint;
  durationNs: number;
}

export function durationNs({ startNs, endNs }: Interval): number {
  return endNs - startNs;
}

/**
 * Returns the ID with which a profiler labels the samples of a span: the nearest `pyroscope.profile.id` in the same
 * service, or else the ID of the span that entered the service.
 */
export function findProfiledSpanId(start: Span): string {
  for (let span = start; ; span = span.parent) {
    const id = findAttribute(span.otlp?.attributes, "pyroscope.profile.id");
    if (id || !span.parent || span.parent.service !== span.service) return id || span.id;
  }
}

/** Returns the smallest interval that contains all of `intervals`. */
export function extent(intervals: readonly Interval[]): Interval {
  let { startNs, endNs } = intervals[0] ?? { startNs: 0, endNs: 0 };
  for (const interval of intervals) {
    startNs = Math.min(startNs, interval.startNs);
    endNs = Math.max(endNs, interval.endNs);
  }
  return { startNs, endNs };
}

/** DeepFlow also forwards application spans, whose source is `OTel`. They are not captures. */
function findObservationPoint(resource: readonly OtlpAttribute[]): string | undefined {
  const source = findAttribute(resource, "df.capture_info.signal_source");
  if (!source || source === "OTel") return undefined;
  return findAttribute(resource, "df.capture_info.observation_point") || source;
}

/** Reads the spans with times relative to `baseNanos`, which keeps them exact as numbers. */
function readSpans({ batches }: OtlpTrace, baseNanos: bigint): Map<string, Span> {
  const byKey = new Map<string, Span>();
  for (const {
    resource: { attributes: resource = [] },
    scopeSpans,
  } of batches) {
    const service = findAttribute(resource, "service.name") || "unknown";
    const observationPoint = findObservationPoint(resource);
    for (const { scope, spans } of scopeSpans) {
      const scopeText = `${scope?.name ?? ""} ${scope?.version ?? ""}`.trim();
      for (const otlp of spans) {
        const key = byKey.has(otlp.spanId) ? `${otlp.spanId}.${byKey.size}` : otlp.spanId;
        const startNs = Number(BigInt(otlp.startTimeUnixNano) - baseNanos);
        const reason = findAttribute(otlp.attributes, "tricord.inferred_parent");
        byKey.set(key, {
          id: otlp.spanId,
          key,
          name: otlp.name || "Unnamed span",
          service,
          kind: spanKind(otlp),
          isFailed: spanStatus(otlp) === "error",
          startNs,
          endNs: Math.max(startNs, Number(BigInt(otlp.endTimeUnixNano) - baseNanos)),
          shiftNs: 0,
          children: [],
          otlp,
          resource,
          scope: scopeText,
          observationPoint,
          inferredFrom: INFERENCE_EVIDENCE.get(reason) ?? (reason || undefined),
        });
      }
    }
  }
  return byKey;
}

function createMissingSpan(id: string): Span {
  const times = { startNs: 0, endNs: 0, shiftNs: 0 };
  const names = { name: "Missing span", service: "", kind: "unspecified", scope: "" } as const;
  return { id, key: id, ...names, ...times, isFailed: false, children: [], resource: [] };
}

/** Sets the parent of each span, and adds a placeholder for each parent that did not arrive. */
function linkParents(byKey: Map<string, Span>, analysis: TraceAnalysis | undefined): void {
  for (const span of byKey.values()) {
    const parentId = span.otlp?.parentSpanId ?? "";
    if (/^0*$/.test(parentId)) continue;
    span.parent = byKey.get(parentId) ?? createMissingSpan(parentId);
    byKey.set(parentId, span.parent);
  }
  for (const { span_id, assumed_parent_id = "" } of analysis?.lost_spans ?? []) {
    const span = byKey.get(span_id);
    if (span && !span.otlp) span.parent = byKey.get(assumed_parent_id);
  }
}

/** Turns the placeholders that the server added into missing spans. They keep their parents. */
function convertPlaceholders(spans: readonly Span[]): void {
  for (const span of spans) {
    const { id, key, children, otlp } = span;
    // The times of a missing span come from its children.
    if (children.length > 0 && findAttribute(otlp?.attributes, "tricord.placeholder") === "true")
      Object.assign(span, createMissingSpan(id), { key, children, otlp: undefined });
  }
}

function findNativeId(spans: readonly Span[], hexId: string): string | undefined {
  for (const { otlp } of spans) {
    const id = findAttribute(otlp?.attributes, "agent.trace_id");
    if (id && id !== hexId) return id;
  }
  return undefined;
}

/** Makes one span of each cycle a root. */
function breakCycles(spans: Iterable<Span>): void {
  const reachedFrom = new Map<Span, Span>();
  for (const origin of spans) {
    let span: Span | undefined = origin;
    while (span && !reachedFrom.has(span)) {
      reachedFrom.set(span, origin);
      span = span.parent;
    }
    if (span && reachedFrom.get(span) === origin) span.parent = undefined;
  }
}

/**
 * Applies the analysis's clock corrections. The analysis does not list every span, so the others move with their
 * parent if it is in the same process, and otherwise with their service.
 */
function correctClocks(spans: readonly Span[], analysis: TraceAnalysis): void {
  const listed = listSpans(analysis);
  const byId = new Map(listed.map(({ span_id, shifted_ns = 0 }) => [span_id, shifted_ns]));
  const byService = new Map(listed.map(({ service, shifted_ns = 0 }) => [service, shifted_ns]));
  for (const span of spans) {
    const { parent } = span;
    const inherited = parent?.resource === span.resource ? parent.shiftNs : byService.get(span.service);
    span.shiftNs = span.otlp ? (byId.get(span.id) ?? inherited ?? 0) : 0;
    span.startNs += span.shiftNs;
    span.endNs += span.shiftNs;
  }
}

export function buildTrace(otlp: OtlpTrace, analysis?: TraceAnalysis): Trace {
  const { traceId: id = "", startTimeUnixNano = 0 } = otlp.batches[0]?.scopeSpans[0]?.spans[0] ?? {};
  const baseNanos = BigInt(startTimeUnixNano);
  const byKey = readSpans(otlp, baseNanos);
  linkParents(byKey, analysis);
  breakCycles(byKey.values());
  const roots: Span[] = [];
  for (const span of byKey.values()) (span.parent?.children ?? roots).push(span);
  const spans = [...roots];
  for (const span of spans) for (const child of span.children) spans.push(child);
  convertPlaceholders(spans);
  if (analysis) correctClocks(spans, analysis);
  for (const span of spans.toReversed()) if (!span.otlp) Object.assign(span, extent(span.children));

  const whole = extent(spans);
  const byStart = (a: Span, b: Span): number => a.startNs - b.startNs;
  for (const span of spans) {
    span.startNs -= whole.startNs;
    span.endNs -= whole.startNs;
  }
  for (const { children } of spans) children.sort(byStart);
  let mainSpan = byKey.get(analysis?.root?.span_id ?? "") ?? roots[0];
  while (mainSpan && !mainSpan.otlp) mainSpan = mainSpan.children[0];
  return {
    id,
    nativeId: findNativeId(spans, id),
    spans,
    byKey,
    roots: roots.sort(byStart),
    mainSpan,
    startUnixNanos: baseNanos + BigInt(whole.startNs),
    durationNs: durationNs(whole),
  };
}
