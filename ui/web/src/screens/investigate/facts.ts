// The facts at the top of an investigation: the symptom, its onset, the cause, the impact and the owner.

import type { Fact } from "../../components/FactList";
import { formatOptional, NO_VALUE } from "../../lib/format";
import { formatClock, formatDateTime, formatElapsed, type TimeRange } from "../../lib/time";
import { describeCause, describeEndpoint, describeHarm, formatPeriod } from "./analysis";
import type { AlertDetails } from "./useAlert";
import type { Analysis } from "./useAnalysis";
import type { Ownership } from "./useOwner";
import type { SymptomChart } from "./useSymptoms";

/** States the latest value of an active alert, and otherwise the mean in the analyzed period. */
export function symptomFact(
  chart: SymptomChart,
  period: TimeRange,
  isActive: boolean,
  timeZone: string,
): Fact {
  const { title, series, format, threshold } = chart;
  const points = series[0]?.points.filter(([, value]) => Number.isFinite(value)) ?? [];
  const inPeriod = points.filter(([timeMs]) => timeMs > period.startMs && timeMs <= period.endMs);
  const values = (isActive ? points.slice(-1) : inPeriod).map(([, value]) => value);
  const mean = values.reduce((sum, value) => sum + value, 0) / values.length;
  const text = formatOptional(mean, format);
  const [label, scope] = isActive
    ? ["Latest value", undefined]
    : [title, `Mean from ${formatPeriod(period, timeZone)}`];
  return {
    label,
    value: text,
    detail: isActive && threshold !== undefined ? `Threshold ${format(threshold)}` : scope,
  };
}

export function onsetFact({ episode, rule, queries }: AlertDetails, nowMs: number, timeZone: string): Fact {
  if (!episode) {
    const isKnown = !queries.some(({ error, isLoading }) => error || isLoading);
    const reason = rule ? "Not active in this time range" : "No rule of Tricord has this name";
    return { label: "Since", value: NO_VALUE, detail: isKnown ? reason : undefined };
  }
  const duration = formatElapsed((episode.endMs ?? nowMs) - episode.onsetMs);
  return {
    label: episode.endMs === undefined ? "Active for" : "Was active for",
    value: duration,
    detail: `Since ${formatDateTime(episode.onsetMs, timeZone)}`,
  };
}

export function causeFact({ causes, topCause }: Analysis, timeZone: string): Fact {
  const label = "Likely cause";
  if (!topCause) return { label, value: causes.response ? "None found" : NO_VALUE };
  const { change, entity, onset } = topCause;
  const value = change?.version ? `${entity.name} ${change.version}` : entity.name;
  const detail =
    onset === undefined ? describeCause(topCause) : `Since ${formatClock(onset * 1000, timeZone)}`;
  return { label, value, detail };
}

export function impactFact({ topCause, period }: Analysis, timeZone: string): Fact {
  const label = "Harm from this cause";
  if (!topCause) return { label, value: NO_VALUE };
  const worst = topCause.affected[0];
  if (!worst) return { label, value: "No harm measured" };

  const detail = `${describeEndpoint(worst)}, ${formatPeriod(period, timeZone)}`;
  return { label, value: describeHarm(worst), detail };
}

export function ownerFact({ owner, runbook, query }: Ownership, service: string | undefined): Fact {
  const label = service ? `Owner of ${service}` : "Owner";
  if (owner || runbook || query.isLoading || !service) return { label, value: owner ?? NO_VALUE, runbook };
  const problem = query.error?.message ?? query.response?.warnings[0];
  return { label, value: NO_VALUE, detail: problem ?? "Not in annotations or tag tables" };
}
