// Describes incidents, and chooses the time range of their evidence.

import { measuredPeriod } from "../../api/findings";
import type { AffectedEndpoint, Finding, FindingKind, Incident, OnCallPage } from "../../api/generated";
import type { ChartMarker } from "../../charts/chartTypes";
import type { Fact } from "../../components/FactList";
import { pluralize } from "../../lib/format";
import { formatDateTime, formatElapsed, MINUTE_MS, type TimeRange, zoneOffsetMs } from "../../lib/time";
import {
  describeChange,
  describeEndpoint,
  describeHarm,
  ENTITY_LABELS,
  type Explanation,
  formatMinute,
  formatPeriod,
  toTimeRange,
} from "../investigate/analysis";

/** The evidence shows this much time before the onset and after the recovery. */
const EVIDENCE_MARGIN_MS = 30 * MINUTE_MS;

const PREDICATES: Record<Exclude<FindingKind, "ingestion_outage">, string> = {
  harm: "harms requests",
  unavailable: "is unavailable",
  restart_loop: "restarts repeatedly",
  silence: "has stopped sending data",
  saturation: "is at a limit",
  forecast: "is approaching a limit",
  anomaly: "behaves abnormally",
  slo_burn: "burns its error budget",
};

export type IncidentState = "open" | "reopened" | "acknowledged" | "recovering" | "resolved" | "expected";

export function incidentState(incident: Incident): IncidentState {
  if (incident.status === "resolved") return incident.expected_until === undefined ? "resolved" : "expected";
  if (incident.recovered !== undefined) return "recovering";
  if (incident.acknowledged_by !== undefined) return "acknowledged";
  return incident.timeline.some(({ kind }) => kind === "reopened") ? "reopened" : "open";
}

/** Returns the onset that all screens show. It is that of the current cause. */
export function incidentOnset({ cause, onset }: Incident): number {
  return cause.onset ?? onset;
}

/** Returns a title such as `Database orders is at a limit`. */
export function describeFinding({ kind, entity, change }: Finding): string {
  if (kind === "ingestion_outage") return "Ingestion outage";

  const isChangeBlamed = change && kind === "harm";
  const subject = isChangeBlamed ? describeChange(change) : `${ENTITY_LABELS[entity.kind]} ${entity.name}`;
  return `${subject} ${PREDICATES[kind]}`;
}

export function toIncidentMarker(incident: Incident): ChartMarker {
  const { kind, entity } = incident.cause;
  const label = kind === "ingestion_outage" ? "Ingestion outage" : `Incident: ${entity.name}`;
  return { timeMs: incidentOnset(incident) * 1000, label, subject: entity.name, color: "--error" };
}

/** Prefers the figures that were measured with the summary to the peaks of the whole incident. */
function affectedEndpoints({ cause, affected }: Incident): AffectedEndpoint[] {
  return measuredPeriod(cause) ? (cause.affected ?? []) : affected;
}

export function toExplanation(incident: Incident): Explanation {
  const { entity, summary, path = [], evidence } = incident.cause;
  const onset = incidentOnset(incident);
  const affected = affectedEndpoints(incident);
  const nextStep = /^.* Next: (.+)\.$/s.exec(summary)?.[1] ?? "";
  return { service: entity.name, summary, next_step: nextStep, onset, path, affected, evidence };
}

export function incidentRange({ onset, recovered, resolved }: Incident, nowMs: number): TimeRange {
  const endS = recovered ?? resolved ?? Number.POSITIVE_INFINITY;
  return {
    startMs: onset * 1000 - EVIDENCE_MARGIN_MS,
    endMs: Math.min(Math.ceil(nowMs / 1000) * 1000, endS * 1000 + EVIDENCE_MARGIN_MS),
  };
}

/** Pages are acknowledged separately, and stay so if their incident is reopened. */
function describeAcknowledgement(incident: Incident, pages: readonly OnCallPage[]): string {
  const by = incident.acknowledged_by;
  if (by !== undefined) return by ? `Acknowledged by ${by}` : "Acknowledged";

  const isReopened = incidentState(incident) === "reopened";
  const count = pages.filter(({ state }) => state === "acknowledged").length;
  if (count === 0) return isReopened ? "Not acknowledged since it reopened" : "Not acknowledged";

  return `${pluralize(count, "page")} acknowledged, but not the ${isReopened ? "reopened " : ""}incident`;
}

function onsetFact(incident: Incident, timeZone: string): Fact {
  const onsetMs = incidentOnset(incident) * 1000;
  const detected = `Opened ${formatDateTime(incident.opened * 1000, timeZone)}`;

  // Summaries state their times in UTC.
  const isUtc = zoneOffsetMs(onsetMs, timeZone) === 0;
  const detail = isUtc ? detected : `${formatMinute(onsetMs, "UTC")} UTC`;
  return { label: "Onset", value: formatDateTime(onsetMs, timeZone), detail };
}

export function incidentFacts(
  incident: Incident,
  pages: readonly OnCallPage[],
  nowMs: number,
  timeZone: string,
): Fact[] {
  const { onset, cause } = incident;
  const format = (time: number): string => formatDateTime(time * 1000, timeZone);
  const end = incident.recovered ?? incident.resolved;
  const durationMs = (end === undefined ? nowMs : end * 1000) - onset * 1000;
  const status = end === undefined ? "Ongoing" : `Until ${format(end)}`;
  const hasEarlierSymptoms = incident.cause_onset !== undefined;
  const facts: Fact[] = [
    onsetFact(incident, timeZone),
    {
      label: "Duration",
      value: formatElapsed(durationMs),
      detail: hasEarlierSymptoms ? `${status}, including earlier symptoms` : status,
    },
  ];

  if (cause.predicted_time !== undefined) {
    const remainingMs = cause.predicted_time * 1000 - nowMs;
    const detail = remainingMs > 0 ? `In ${formatElapsed(remainingMs)}` : undefined;
    facts.push({ label: "Predicted time", value: format(cause.predicted_time), detail });
  }

  const [worst] = affectedEndpoints(incident);
  const period = measuredPeriod(cause);
  if (worst) {
    facts.push({
      label: "Harm from this cause",
      value: describeHarm(worst),
      detail: `${describeEndpoint(worst)}, ${period ? formatPeriod(toTimeRange(period), timeZone) : "at the peak"}`,
    });
  }

  const assignee = incident.assignee ?? "Nobody";
  facts.push({ label: "Assignee", value: assignee, detail: describeAcknowledgement(incident, pages) });
  return facts;
}
