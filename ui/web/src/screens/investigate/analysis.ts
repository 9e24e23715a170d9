// Chooses the period to analyze, and describes causes and their evidence.

import type { AffectedEndpoint, Cause, CauseEvidence, Change, EntityKind, Period } from "../../api/generated";
import type { SeriesPoint, TimeSeries } from "../../api/series";
import { capitalize, formatPercent, formatSeconds } from "../../lib/format";
import { formatClock, MINUTE_MS, type TimeRange, toDurationLiteral } from "../../lib/time";
import { isMetricQuery } from "../../query/filters";
import type { Params } from "../../state/url";

/** The server's default baseline ends this long before the analyzed period. */
const BASELINE_GAP_MS = 30 * MINUTE_MS;
/** A fault can precede its alert by about this long. */
const ONSET_MARGIN_MS = 10 * MINUTE_MS;

export const ENTITY_LABELS: Record<EntityKind, string> = {
  service: "Service",
  endpoint: "Endpoint",
  instance: "Instance",
  workload: "Workload",
  host: "Host",
  database: "Database",
  statement: "Statement",
  cache: "Cache",
  queue: "Queue",
  external: "External API",
  exception: "Exception",
  slo: "SLO",
  pipeline: "Pipeline",
};

/** The parts of a cause that a finding has too. */
export type Explanation = Pick<
  Cause,
  "service" | "summary" | "next_step" | "onset" | "path" | "affected" | "evidence"
>;

/** A period in which an alert was pending or firing. */
export interface AlertEpisode {
  onsetMs: number;
  /** Undefined while the alert is active. */
  endMs?: number;
}

/**
 * Returns the last episode that began by `untilMs`. `activeMs` is the onset of the active alert, or NaN. The values of
 * `history` are onsets in Unix seconds.
 */
export function findEpisode(
  activeMs: number,
  history: readonly SeriesPoint[],
  untilMs: number,
): AlertEpisode | undefined {
  if (activeMs <= untilMs) return { onsetMs: activeMs };

  const last = history.filter(([, onset]) => onset * 1000 <= untilMs).at(-1);
  return last && { onsetMs: last[1] * 1000, endMs: last[0] };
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

export function toTimeRange({ start, end }: Period): TimeRange {
  return { startMs: start * 1000, endMs: end * 1000 };
}

/** Formats `10:00`. */
export function formatMinute(timeMs: number, timeZone: string): string {
  return formatClock(timeMs, timeZone).slice(0, 5);
}

export function formatPeriod({ startMs, endMs }: TimeRange, timeZone: string): string {
  return `${formatMinute(startMs, timeZone)} to ${formatMinute(endMs, timeZone)}`;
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
  if (language === "promql" || language === "pyroscope" || isMetricQuery(language, query)) return query;
  if (language === "traceql") return `${query} | count_over_time()`;
  return `sum(count_over_time(${query} [${toDurationLiteral(stepMs)}]))`;
}

/** Adds up the series of a piece of evidence, because a sparkline has one line. */
export function sumSeries(series: readonly TimeSeries[]): SeriesPoint[] {
  const sums = new Map<number, number>();
  for (const [timeMs, value] of series.flatMap(({ points }) => points)) {
    if (Number.isFinite(value)) sums.set(timeMs, (sums.get(timeMs) ?? 0) + value);
  }
  return [...sums].sort(([a], [b]) => a - b);
}

export function describeChange({ kind, service, version }: Change): string {
  return `${capitalize(kind.replaceAll("_", " "))} of ${service}${version ? ` ${version}` : ""}`;
}

/** Names the blamed entity and its kind. */
export function describeCause({ kind, entity, instance, change }: Cause): string {
  if (change) return describeChange(change);
  if (kind === "instance" && instance) return `Instance ${instance} of ${entity.name}`;
  if (kind === "call" && entity.kind === "service") return `Calls to service ${entity.name}`;
  return `${ENTITY_LABELS[entity.kind]} ${entity.name}`;
}

/** Returns the summary without the next step that ends it. */
export function describeProblem({ summary, next_step }: Explanation): string {
  const suffix = ` Next: ${next_step}.`;
  return summary.endsWith(suffix) ? summary.slice(0, -suffix.length) : summary;
}

/** Separates the first sentence of a summary, which states the harm, from the cause. A short summary has only the first. */
export function splitSummary(summary: string): { harm: string; cause?: string } {
  const [, harm = summary, cause] = /^(.*?\.) ((?:Cause|Possible cause|Next): .*)$/s.exec(summary) ?? [];
  return { harm, cause };
}

export function describeEndpoint({ service, endpoint }: AffectedEndpoint): string {
  return endpoint ? `${service} ${endpoint}` : service;
}

/** Returns a text such as `11% fail, 250 ms slower`. */
export function describeHarm({ failed_share, missing_share, added_seconds }: AffectedEndpoint): string {
  const verbs = [missing_share < failed_share && "fail", missing_share > 0 && "are missing"].filter(Boolean);
  const failures = failed_share > 0 && `${formatPercent(failed_share)} ${verbs.join(" or ")}`;
  const delay = added_seconds > 0 && `${formatSeconds(added_seconds)} slower`;
  return [failures, delay].filter(Boolean).join(", ") || "barely affected";
}

/** Returns the sentence of a piece of evidence. A name at its start keeps its case. */
export function describeEvidence({ description }: CauseEvidence, { service, path }: Explanation): string {
  const names = [service, ...path.map(({ name }) => name)];
  return names.some((name) => name && description.startsWith(name)) ? description : capitalize(description);
}

/** Like `describeEvidence`, but returns only the count of evidence whose sentence is part of the summary. */
export function summarizeEvidence(evidence: CauseEvidence, cause: Explanation): string {
  const [, sentence, count] = /^(.*) \((\d+ [^()]+)\)$/s.exec(evidence.description) ?? [];
  if (!sentence || !cause.summary.includes(sentence)) return describeEvidence(evidence, cause);

  return `${evidence.kind === "impact" ? "Impact" : "Cause"}: ${count}`;
}

/** Returns the evidence except for the change, which `describeCause` already states. */
export function observedEvidence({ evidence }: Explanation): CauseEvidence[] {
  return evidence.filter(({ kind }) => kind !== "change");
}
