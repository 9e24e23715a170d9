// The state of an alert or a rule as a badge.

import { BellOff, BellRing, CircleCheck, Clock } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { ALERTMANAGER_PATH, isSilenced, type RoutedAlert } from "../../api/alertmanager";
import { useHasNotifications } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Badge } from "../../components/status";
import type { Labels } from "../../lib/format";

const BADGES = {
  firing: { tone: "error", icon: BellRing, children: "Firing" },
  pending: { tone: "warning", icon: Clock, children: "Pending" },
  silenced: { tone: "accent", icon: BellOff, children: "Silenced" },
  resolved: { tone: "ok", icon: CircleCheck, children: "Not firing" },
} as const;

export function AlertBadge({ state }: { state: keyof typeof BADGES }): ReactElement {
  return <Badge {...BADGES[state]} />;
}

/** Returns a function that checks whether a silence suppresses the notifications of an alert. */
export function useIsSilenced(): (labels: Labels) => boolean {
  const request = useHasNotifications() ? { path: `${ALERTMANAGER_PATH}/alerts` } : undefined;
  const routed = useApi<RoutedAlert[]>(request).response?.data ?? [];
  return (labels) => isSilenced(routed, labels);
}

/** Marks an alert if a silence suppresses its notifications, and otherwise renders `children`. */
export function SilencedBadge({ labels, children }: { labels: Labels; children?: ReactNode }): ReactNode {
  return useIsSilenced()(labels) ? <AlertBadge state="silenced" /> : children;
}
