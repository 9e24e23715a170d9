// Orders and describes pages.

import { severityRank } from "../../api/alerts";
import type { Incident, OnCallPage, OnCallStatus } from "../../api/generated";
import type { Labels } from "../../lib/format";

/**
 * Lists open pages before acknowledged ones, then the most severe and the newest first. Muted pages do not escalate, so
 * they come last.
 */
export function sortActivePages(pages: readonly OnCallPage[]): OnCallPage[] {
  return pages.toSorted(
    (a, b) =>
      Number(a.is_muted) - Number(b.is_muted) ||
      Number(b.state === "open") - Number(a.state === "open") ||
      severityRank(a.severity) - severityRank(b.severity) ||
      Date.parse(b.opened_at) - Date.parse(a.opened_at),
  );
}

/** Returns each notified person once, and the receivers that were notified directly. */
export function listNotified({ notified }: Pick<OnCallPage, "notified">): string[] {
  return [...new Set(notified.map(({ person, receiver }) => person ?? receiver))];
}

/** Returns the labels that all alerts of the page have. */
export function sharedLabels(page: Pick<OnCallPage, "labels" | "common_labels">): Labels {
  return { ...page.labels, ...page.common_labels };
}

/** Returns the labels of the alert to investigate, which is the first firing one if the alerts are loaded. */
export function investigatedLabels(page: OnCallPage): Labels | undefined {
  const named = page.alerts?.filter(({ labels }) => labels.alertname) ?? [];
  const alert = named.find(({ status }) => status === "firing") ?? named[0];
  const [alertname] = page.alertnames;
  return alert?.labels ?? (alertname ? { alertname, ...sharedLabels(page) } : undefined);
}

/** Returns the receivers that have an integration with an error. */
export function findFailingReceivers({ receivers }: Pick<OnCallStatus, "receivers">): string[] {
  return receivers
    .filter(({ integrations }) => integrations.some(({ last_error }) => last_error))
    .map(({ name }) => name);
}

/** A listed page has only the labels that its alerts share, including external labels that `alert` lacks. */
function mayContain(page: OnCallPage, alert: Labels): boolean {
  const shared = Object.entries(sharedLabels(page));
  return (
    page.alertnames.includes(alert.alertname ?? "") &&
    shared.every(([name, value]) => (alert[name] ?? value) === value)
  );
}

/** Returns the labels that identify the incident's own notification. */
function notificationLabels({ id, severity }: Incident): Labels {
  return { alertname: "TricordIncident", incident_id: id, severity };
}

/** Returns whether all firing alerts of a page are known to belong to the incident. The page's alerts must be loaded. */
export function hasOnlyIncidentAlerts(page: OnCallPage, incident: Incident): boolean {
  const { alerts = [], alert_count } = page;
  const includes = (labels: Labels, subset: Labels): boolean =>
    Object.entries(subset).every(([name, value]) => labels[name] === value);

  // A page's alerts also have the external labels, which are the same throughout the page.
  const shared = sharedLabels(page);
  const belongs = (labels: Labels): boolean =>
    includes(labels, notificationLabels(incident)) ||
    incident.alerts.some(
      (own) => includes(labels, own.labels) && includes({ ...shared, ...own.labels }, labels),
    );

  const isComplete = alerts.length >= alert_count;
  return isComplete && alerts.every(({ status, labels }) => status === "resolved" || belongs(labels));
}

/** Returns the pages for the incident's alerts and for its own notification, the most urgent first. */
export function selectIncidentPages(incident: Incident, pages: readonly OnCallPage[]): OnCallPage[] {
  const { onset, resolved = Number.POSITIVE_INFINITY } = incident;
  const alerts = [notificationLabels(incident), ...incident.alerts.map(({ labels }) => labels)];

  const isConcurrent = ({ opened_at, resolved_at }: OnCallPage): boolean =>
    Date.parse(opened_at) <= resolved * 1000 && (!resolved_at || Date.parse(resolved_at) >= onset * 1000);
  return sortActivePages(
    pages.filter((page) => isConcurrent(page) && alerts.some((alert) => mayContain(page, alert))),
  );
}
