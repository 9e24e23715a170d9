// Chooses the period to analyze, and describes causes and their evidence.

import type { Cause, CauseEvidence, Change } from "../../api/generated";
import { capitalize } from "../../lib/format";
import { MINUTE_MS, type TimeRange, toDurationLiteral } from "../../lib/time";
import type { Params } from "../../state/url";

/** The server's default baseline ends this long before the analyzed period. */
const BASELINE_GAP_MS = 30 * MINUTE_MS;
/** A fault can precede its alert by about this long. */
const ONSET_MARGIN_MS = 10 * MINUTE_MS;

/** The latest period in which an alert was pending or firing. */
export interface AlertEpisode {
  onsetMs: number;
  /** Undefined while the alert is active. */
  endMs?: number;
}

/** Returns the end of the period to analyze: the end of the range, unless an alert began within the range. */
export function chooseAnalysisEndMs(range: TimeRange, windowMs: number, episode?: AlertEpisode): number {
  if (!episode || episode.onsetMs < range.startMs) return range.endMs;
  const { onsetMs, endMs } = episode;
  // An alert outlasts its fault by the range of its query, so the fault of a resolved alert is near its onset.
  if (endMs !== undefined) return Math.min(endMs, onsetMs + windowMs);
  // This is the latest period whose default baseline does not overlap the fault.
  return Math.min(range.endMs, onsetMs - ONSET_MARGIN_MS + BASELINE_GAP_MS + windowMs);
}

export function periodParams({ startMs, endMs }: TimeRange): Params {
  return { time: endMs / 1000, window: toDurationLiteral(endMs - startMs) };
}

/** Moves the baseline before the onset if the default baseline would contain the fault. */
export function baselineParams(period: TimeRange, episode?: AlertEpisode): Params {
  const endMs = (episode?.onsetMs ?? Number.POSITIVE_INFINITY) - ONSET_MARGIN_MS;
  if (period.startMs - BASELINE_GAP_MS <= endMs) return {};
  return { baseline_start: endMs / 1000 - 3600, baseline_end: endMs / 1000 };
}

/** Returns a metric query for a piece of evidence. A search becomes a count of its matches. */
export function evidenceMetricQuery({ language, query }: CauseEvidence, stepMs: number): string {
  if (language === "traceql") return `${query} | count_over_time()`;
  return language === "logql" ? `sum(count_over_time(${query} [${toDurationLiteral(stepMs)}]))` : query;
}

export function describeChange({ kind, service, version }: Change): string {
  return `${capitalize(kind.replaceAll("_", " "))} of ${service}${version ? ` ${version}` : ""}`;
}

export function describeCause({ kind, service, peer, instance, node, version, change }: Cause): string {
  if (change) return describeChange(change);
  if (kind === "change") return `Version ${version} of ${service}`;
  if (kind === "node") return `Node ${node}`;
  if (kind === "instance") return `Instance ${instance}`;
  if (kind === "call") return peer ? `Calls from ${service} to ${peer}` : `Calls to ${service}`;
  return `Service ${service}`;
}

/** Returns the sentence of a piece of evidence, without the namespace that each service name repeats. */
export function describeEvidence({ description }: CauseEvidence, { service, namespace }: Cause): string {
  const text = namespace ? ` ${description}`.replaceAll(` ${namespace}/`, " ").trim() : description;
  return text.startsWith(service) ? text : capitalize(text);
}

/** Returns the evidence except for the change, which `describeCause` already states. */
export function observedEvidence({ evidence }: Cause): CauseEvidence[] {
  return evidence.filter(({ kind }) => kind !== "change");
}
