// The state of an alert or a rule as a badge.

import { BellRing, CircleCheck, Clock } from "lucide-react";
import type { ReactElement } from "react";
import type { AlertState } from "../../api/alerts";
import { Badge } from "../../components/status";

const BADGES = {
  firing: { tone: "error", icon: BellRing, children: "Firing" },
  pending: { tone: "warning", icon: Clock, children: "Pending" },
  resolved: { tone: "ok", icon: CircleCheck, children: "Not firing" },
} as const;

export function AlertBadge({ state }: { state: AlertState | "resolved" }): ReactElement {
  return <Badge {...BADGES[state]} />;
}
