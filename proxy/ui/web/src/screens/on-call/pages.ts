// Orders and describes pages.

import type { OnCallPage, OnCallStatus } from "../../api/generated";
import type { Labels } from "../../lib/format";

/** Lists open pages before acknowledged ones, and the newest first. Muted pages do not escalate, so they come last. */
export function sortActivePages(pages: readonly OnCallPage[]): OnCallPage[] {
  return pages.toSorted(
    (a, b) =>
      Number(a.is_muted) - Number(b.is_muted) ||
      Number(b.state === "open") - Number(a.state === "open") ||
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
