// The findings that summarize the analysis of a trace.

import type { FailedSpan, SpanSelfTime, SpanSummary, TraceAnalysis } from "../../api/generated";
import { formatPercent, formatSeconds, pluralize } from "../../lib/format";

/** The length of each list in the analysis. This is the server's maximum. */
export const ANALYSIS_LIMIT = 1000;
/** A call gap, a hop or a repeated operation is a finding if it takes at least this part of the trace. */
export const MIN_FINDING_RATIO = 0.1;

export interface Finding {
  title: string;
  tone: "error" | "warning" | "neutral";
  /** The span that the finding selects. */
  span: Pick<SpanSummary, "span_id" | "service" | "name">;
  detail: string;
}

export function formatNanos(nanos: number): string {
  return formatSeconds(nanos / 1e9);
}

export function listFailedSpans(analysis: TraceAnalysis): FailedSpan[] {
  return [...analysis.error_chain, ...analysis.failures.map(({ first }) => first)];
}

/** Returns every span that the analysis mentions. A span can occur more than once. */
export function listSpans(analysis: TraceAnalysis): SpanSummary[] {
  const { critical_path, own_time, lost_spans, asynchronous, other_roots } = analysis;
  return [
    listFailedSpans(analysis),
    critical_path.steps,
    own_time.spans,
    lost_spans,
    asynchronous,
    other_roots,
  ].flat();
}

/** Returns the origin of the root's error, or else the earliest failure. */
export function findFirstFailure({ error_chain, failures }: TraceAnalysis): FailedSpan | undefined {
  return error_chain.at(-1) ?? failures[0]?.first;
}

function describeFailure({ exception, message, error_type }: FailedSpan): string {
  const exceptionText = [exception?.type, exception?.message].filter(Boolean).join(": ");
  return message || exceptionText || error_type || "No error message";
}

export function describeShare(nanos: number, analysis: TraceAnalysis): string {
  return `${formatNanos(nanos)}, ${formatPercent(nanos / Math.max(1, nanos, analysis.duration_ns))} of the trace`;
}

function findFailures(analysis: TraceAnalysis): Finding[] {
  const first = findFirstFailure(analysis);
  if (!first) return [];
  const findings: Finding[] = [
    { title: "First failure", tone: "error", span: first, detail: describeFailure(first) },
  ];
  const others = analysis.failures.filter(
    (failure) => failure.first.service !== first.service || failure.first.name !== first.name,
  );
  if (others[0]) {
    const title = others.length > 1 ? `${others.length} other failed operations` : "Other failure";
    findings.push({ title, tone: "error", span: others[0].first, detail: describeFailure(others[0].first) });
  }
  return findings;
}

/** Prefers the critical path, because a span that merely runs alongside it does not delay the trace. */
function findSlowestSpan({ critical_path, own_time, duration_ns }: TraceAnalysis): SpanSelfTime | undefined {
  const ids = new Set(critical_path.steps.map(({ span_id }) => span_id));
  const isMostlyAsynchronous = 2 * critical_path.duration_ns < duration_ns;
  return own_time.spans.find(({ span_id }) => isMostlyAsynchronous || ids.has(span_id)) ?? own_time.spans[0];
}

function findSlowParts(analysis: TraceAnalysis): Finding[] {
  const findings: Finding[] = [];
  const minNs = MIN_FINDING_RATIO * analysis.duration_ns;
  const slowest = findSlowestSpan(analysis);
  if (slowest) {
    const detail = describeShare(slowest.own_ns, analysis);
    findings.push({ title: "Largest self time", tone: "neutral", span: slowest, detail });
  }
  // Many short calls, as in an N+1 query, can take longer than the slowest span.
  const [operation] = analysis.critical_path.operations;
  const step = analysis.critical_path.steps.find(
    ({ service, name }) => service === operation?.service && name === operation?.name,
  );
  if (operation && step && operation.spans > 2 && operation.self_ns > Math.max(minNs, slowest?.own_ns ?? 0)) {
    const detail = `${pluralize(operation.spans, "call")} in ${describeShare(operation.self_ns, analysis)}`;
    findings.push({ title: "Repeated operation", tone: "neutral", span: step, detail });
  }
  const [gap] = analysis.call_gaps;
  if (gap && gap.total_ns > minNs) {
    findings.push({
      title: gap.kind === "message" ? "Time in a queue" : "Network gap",
      tone: "neutral",
      span: { span_id: gap.longest.span_id, name: `${gap.from || "unknown"} → ${gap.to}` },
      detail: describeShare(gap.total_ns, analysis),
    });
  }
  return findings;
}

function findDataProblems(analysis: TraceAnalysis): Finding[] {
  const findings: Finding[] = [];
  const [lost] = analysis.lost_spans;
  if (lost) {
    const count = analysis.lost_spans.length;
    findings.push({
      title: "Incomplete trace",
      tone: "warning",
      span: {
        span_id: lost.span_id,
        name: `${count < ANALYSIS_LIMIT ? "" : "At least "}${pluralize(count, "missing span")}`,
      },
      detail: "Referenced as a parent, but not received",
    });
  }
  const [shift] = analysis.clock_shifts;
  const shifted = shift && listSpans(analysis).find((span) => span.service === shift.to && span.shifted_ns);
  if (shift && shifted) {
    const detail = `${formatNanos(Math.abs(shift.shifted_ns))} ${shift.shifted_ns > 0 ? "behind" : "ahead of"} ${shift.from}`;
    findings.push({ title: "Clock skew", tone: "warning", span: { ...shifted, name: "" }, detail });
  }
  return findings;
}

export function listFindings(analysis: TraceAnalysis): Finding[] {
  return [...findFailures(analysis), ...findSlowParts(analysis), ...findDataProblems(analysis)];
}
