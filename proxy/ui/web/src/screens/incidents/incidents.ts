// Describes incidents, and chooses the time range of their evidence.

import type { Finding, FindingKind, Incident } from "../../api/generated";
import type { ChartMarker } from "../../charts/chartTypes";
import type { Fact } from "../../components/FactList";
import { formatDateTime, formatElapsed, MINUTE_MS, type TimeRange } from "../../lib/time";
import {
  describeChange,
  describeEndpoint,
  describeHarm,
  ENTITY_LABELS,
  type Explanation,
} from "../investigate/analysis";
import { formatPeriod } from "../investigate/facts";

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

export type IncidentState = "open" | "acknowledged" | "recovering" | "resolved" | "expected";

export function incidentState(incident: Incident): IncidentState {
  if (incident.status === "resolved") return incident.expected_until === undefined ? "resolved" : "expected";
  if (incident.recovered !== undefined) return "recovering";
  return incident.acknowledged_by === undefined ? "open" : "acknowledged";
}

/** Returns a title such as `Database orders is at a limit`. */
export function describeFinding({ kind, entity, change }: Finding): string {
  if (kind === "ingestion_outage") return "Ingestion outage";

  const isChangeBlamed = change && kind === "harm";
  const subject = isChangeBlamed ? describeChange(change) : `${ENTITY_LABELS[entity.kind]} ${entity.name}`;
  return `${subject} ${PREDICATES[kind]}`;
}

export function toIncidentMarker({ onset, cause }: Incident): ChartMarker {
  const { kind, entity } = cause;
  const label = kind === "ingestion_outage" ? "Ingestion outage" : `Incident: ${entity.name}`;
  return { timeMs: onset * 1000, label, subject: entity.name, color: "--error" };
}

/** States the period of the shares in a summary, because tables and charts show those of other periods. */
export function describeMeasuredPeriod({ kind, evidence: [first] }: Finding): string | undefined {
  if (kind !== "harm" || !first) return undefined;
  return `Measured from ${formatPeriod({ startMs: first.start * 1000, endMs: first.end * 1000 }, "UTC")} UTC.`;
}

export function toExplanation(incident: Incident): Explanation {
  const { cause, affected } = incident;
  const { entity, summary, path = [], evidence } = cause;
  const onset = incident.cause_onset ?? incident.onset;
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

function responderFact({ assignee, acknowledged_by: by }: Incident): Fact {
  const acknowledgement = by ? `Acknowledged by ${by}` : "Acknowledged";
  return {
    label: "Assignee",
    value: assignee ?? "Nobody",
    detail: by === undefined ? "Not acknowledged" : acknowledgement,
  };
}

export function incidentFacts(incident: Incident, nowMs: number, timeZone: string): Fact[] {
  const { onset, opened, cause } = incident;
  // A change before the first symptom is the start of the cause, even if the worst harm was measured later.
  const causeOnset = cause.change && cause.change.time <= onset ? undefined : incident.cause_onset;
  const format = (time: number): string => formatDateTime(time * 1000, timeZone);
  const end = incident.recovered ?? incident.resolved;
  const durationMs = (end === undefined ? nowMs : end * 1000) - onset * 1000;
  const onsetLabel = causeOnset === undefined ? "Onset" : "First symptom";
  const facts: Fact[] = [
    { label: onsetLabel, value: format(onset), detail: `Opened ${format(opened)}` },
    {
      label: "Duration",
      value: formatElapsed(durationMs),
      detail: end === undefined ? "Ongoing" : `Until ${format(end)}`,
    },
  ];

  if (causeOnset !== undefined) facts.push({ label: "Onset of the cause", value: format(causeOnset) });

  if (cause.predicted_time !== undefined) {
    const remainingMs = cause.predicted_time * 1000 - nowMs;
    const detail = remainingMs > 0 ? `In ${formatElapsed(remainingMs)}` : undefined;
    facts.push({ label: "Predicted time", value: format(cause.predicted_time), detail });
  }

  const [worst] = incident.affected;
  if (worst) {
    facts.push({
      label: "Most affected, at the peak",
      value: describeHarm(worst),
      detail: describeEndpoint(worst),
    });
  }

  facts.push(responderFact(incident));
  return facts;
}
