// The hops of a request between the points at which DeepFlow captured it.

import type { TraceAnalysis } from "../../api/generated";
import { describeShare, type Finding, listFindings, MIN_FINDING_RATIO } from "./analysis";
import { durationNs, type Span, type Trace } from "./trace";

export interface NetworkHop {
  from: Span;
  to: Span;
  /** The delay of the request and the response together. It compares durations, so clock skew does not affect it. */
  delayNs: number;
}

/** Returns the hop from a span to the next observation of the same request. */
export function findNextHop(from: Span): NetworkHop | undefined {
  const [to, sibling] = from.children;
  if (!to || sibling) return undefined;
  // A client below a server is a new request, and the time between them is the server's work.
  const isSameRequest = from.observationPoint
    ? !(from.kind === "server" && to.kind === "client")
    : from.kind === "client" && to.observationPoint;
  // A capture of only the request or the response has no duration.
  if (!isSameRequest || !to.otlp || durationNs(to) === 0) return undefined;
  return { from, to, delayNs: Math.max(0, durationNs(from) - durationNs(to)) };
}

/** Returns whether a hop takes a significant part of `totalNs`. */
export function isSlowHop({ delayNs }: NetworkHop, totalNs: number): boolean {
  return delayNs > MIN_FINDING_RATIO * totalNs;
}

export function describePoint({ observationPoint }: Span): string {
  return observationPoint ?? "Application";
}

/** Adds the slowest hop to the findings of the analysis, in place of those that describe the same delay. */
export function listFindingsWithHop(trace: Trace, analysis: TraceAnalysis): Finding[] {
  const findings = listFindings(analysis);
  const [hop] = trace.spans.flatMap((span) => findNextHop(span) ?? []).sort((a, b) => b.delayNs - a.delayNs);
  if (!hop || !isSlowHop(hop, trace.durationNs)) return findings;
  const { from, to, delayNs } = hop;
  const services = [...new Set([from.service, to.service])].join(" → ");
  // The captures of one request would also count as a repeated operation.
  const isRedundant = ({ tone, span }: Finding): boolean =>
    tone === "neutral" &&
    (span.span_id === from.id ||
      span.name === services ||
      (span.service === from.service && span.name === from.name));
  return [
    ...findings.filter((finding) => !isRedundant(finding)),
    {
      title: "Slowest hop",
      tone: "warning",
      span: { span_id: from.id, name: `${describePoint(from)} → ${describePoint(to)}` },
      detail: `${services}: ${describeShare(delayNs, analysis)}`,
    },
  ];
}
