// Rewords the summaries of findings, so that a figure is never mistaken for one of the whole time since the onset.

import { formatClock } from "../lib/time";
import type { CauseEvidence, Finding, Period } from "./generated";

const SINCE = /^[Ss]ince (\d\d:\d\d) UTC, /;

export type FindingText = Pick<Finding, "summary" | "evidence"> & Partial<Pick<Finding, "kind">>;

function formatUtcMinute(time: number): string {
  return formatClock(time * 1000, "UTC").slice(0, 5);
}

/** Returns the period of the figures of a finding of harm. It is a sample, not the whole incident. */
export function measuredPeriod({ kind, evidence }: FindingText): Period | undefined {
  return kind === "harm" ? evidence[0] : undefined;
}

/** Replaces the onset that starts `summary` with the period of its figures. Without a start, the period starts at the onset. */
export function statePeriod(summary: string, { start, end }: { start?: number; end: number }): string {
  return summary.replace(SINCE, (_, onset: string) => {
    const from = start === undefined ? `From ${onset}` : `In a sample from ${formatUtcMinute(start)}`;
    return `${from} to ${formatUtcMinute(end)} UTC, `;
  });
}

/** The lines of a new error are counted from its onset to the end of the evidence. */
function isCountSinceOnset({ kind, description }: CauseEvidence): boolean {
  return kind === "error_logs" && SINCE.test(description);
}

/** Returns the description of a piece of evidence, with the period of a count that starts at the onset. */
export function describeWithPeriod(evidence: CauseEvidence): string {
  const { description, end } = evidence;
  return isCountSinceOnset(evidence) ? statePeriod(description, { end }) : description;
}

/** Returns the summary of a finding, with the period of its figures if it has any. */
export function summarizeFinding(finding: FindingText): string {
  const { summary, evidence } = finding;
  const period = measuredPeriod(finding);
  if (period) return statePeriod(summary, period);

  const [first] = evidence;
  return first && isCountSinceOnset(first) ? statePeriod(summary, { end: first.end }) : summary;
}
