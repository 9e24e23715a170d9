// The rules and alerts of the ruler, and the grouping of alerts into incidents.

import type { Labels } from "../lib/format";
import type { ServiceId } from "./generated";
import type { RangeQueryLanguage } from "./series";

export type AlertState = "firing" | "pending";

export interface Alert {
  labels: Labels;
  annotations: Labels;
  state: AlertState;
  /** When the alert's condition became true, in RFC 3339. */
  activeAt: string;
  value: string;
  /** Present only in the response of `useAlerts`, as is `incident`. */
  service?: ServiceId;
  incident?: {
    id: string;
    role?: "cause" | "symptom";
    cause?: ServiceId;
    evidence?: string;
    analyzing?: boolean;
  };
}

export interface AlertsData {
  alerts: Alert[];
}

export interface Rule {
  /** `alerting`, `recording`, or another kind such as `sql`. */
  type: string;
  /** The metric type of a roll-up, which the API lists as a recording rule. */
  rollup?: string;
  name: string;
  query: string;
  /** Present if the request has `language=true`. */
  language?: RangeQueryLanguage;
  labels: Labels;
  annotations?: Labels;
  health: "ok" | "err" | "unknown";
  lastError?: string;
  /** Problems that did not fail the last evaluation, such as input that a roll-up has ignored. */
  warnings?: string[];
  lastEvaluation: string;
  /** In seconds. */
  evaluationTime: number;
  /** The `for` duration, in seconds. */
  duration?: number;
  state?: AlertState | "inactive" | "unknown";
  alerts?: Alert[] | null;
}

export interface RulesData {
  groups: { name: string; file: string; rules: Rule[] }[];
}

/** The firing alerts that one fault causes. */
export interface Incident {
  id: string;
  cause?: ServiceId;
  /** The most severe first. */
  alerts: Alert[];
}

const SEVERITIES = ["critical", "page", "error", "warning"];

export function alertName(labels: Labels): string {
  return labels.alertname ?? "Alert";
}

/** Returns the alert's own description, or else the labels that distinguish it from the rule's other alerts. */
export function describeAlert({ labels, annotations }: Pick<Alert, "labels" | "annotations">): string {
  const { alertname: _name, severity: _severity, ...others } = labels;
  const pairs = Object.entries(others).map(([name, value]) => `${name}=${value}`);
  return annotations.summary || annotations.description || annotations.message || pairs.join(", ");
}

/**
 * Returns the alert with these labels. The labels of a notification also match, although the ruler adds external labels
 * and incident labels to them.
 */
export function findAlert(alerts: readonly Alert[], labels: Labels): Alert | undefined {
  const count = (alert: Alert): number => Object.keys(alert.labels).length;
  return alerts
    .filter((alert) => Object.entries(alert.labels).every(([name, value]) => labels[name] === value))
    .sort((a, b) => count(b) - count(a))[0];
}

/** Returns a lower number for a more severe value of the label `severity`. */
export function severityRank(severity = ""): number {
  const index = SEVERITIES.indexOf(severity);
  return index < 0 ? SEVERITIES.length : index;
}

/** Orders firing alerts before pending ones, then by severity, then the newest first. */
export function compareAlerts(a: Alert, b: Alert): number {
  return (
    Number(b.state === "firing") - Number(a.state === "firing") ||
    severityRank(a.labels.severity) - severityRank(b.labels.severity) ||
    Date.parse(b.activeAt) - Date.parse(a.activeAt)
  );
}

/** Groups the firing alerts. An alert without an environment belongs to every environment. */
export function groupByIncident(alerts: readonly Alert[], environment = ""): Incident[] {
  const incidents = new Map<string, Incident>();
  for (const alert of alerts.filter(({ state }) => state === "firing").sort(compareAlerts)) {
    if (environment && (alert.service?.environment ?? environment) !== environment) continue;
    // As in notifications, a rule's own `incident` label takes precedence.
    const id = alert.labels.incident ?? alert.incident?.id ?? alertName(alert.labels);
    const incident = incidents.get(id) ?? { id, alerts: [] };
    incident.cause ??= alert.incident?.cause;
    incident.alerts.push(alert);
    incidents.set(id, incident);
  }
  return [...incidents.values()];
}
