// Alertmanager's API v2, as Tricord serves it. Times are RFC 3339.

import type { Labels } from "../lib/format";

export const ALERTMANAGER_PATH = "/alertmanager/api/v2";

export interface Matcher {
  name: string;
  value: string;
  isRegex: boolean;
  /** True if absent. */
  isEqual?: boolean;
}

export interface RoutedAlert {
  fingerprint: string;
  labels: Labels;
  annotations: Labels;
  startsAt: string;
  generatorURL?: string;
  /** `mutedBy` names time intervals. */
  status: { silencedBy: string[]; inhibitedBy: string[]; mutedBy?: string[] };
}

export interface AlertGroup {
  labels: Labels;
  receiver: { name: string };
  alerts: RoutedAlert[];
}

export interface Silence {
  id: string;
  matchers: Matcher[];
  startsAt: string;
  endsAt: string;
  createdBy: string;
  comment: string;
  status: { state: "active" | "pending" | "expired" };
}

/**
 * Returns whether the alert with these labels is silenced. The ruler adds external labels and incident labels to the
 * alerts that it sends, so the closest superset of the labels identifies the routed alert.
 */
export function isSilenced(
  routed: readonly Pick<RoutedAlert, "labels" | "status">[],
  labels: Labels,
): boolean {
  const pairs = Object.entries(labels);
  const [closest] = routed
    .filter((alert) => pairs.every(([name, value]) => alert.labels[name] === value))
    .sort((a, b) => Object.keys(a.labels).length - Object.keys(b.labels).length);
  return closest !== undefined && closest.status.silencedBy.length > 0;
}
