// The summary of a change, and the verdict of a deployment.

import { CircleAlert, CircleCheck, CircleDashed } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { Change, VerdictReport } from "../api/generated";
import type { ApiQuery } from "../api/useApi";
import { isIncompleteWarning } from "../api/warnings";
import { Badge } from "./status";

const VERDICTS = {
  good: { tone: "ok", icon: CircleCheck, label: "Good" },
  bad: { tone: "error", icon: CircleAlert, label: "Bad" },
  not_enough_data: { tone: "neutral", icon: CircleDashed, label: "Not enough data" },
} as const;

export function ChangeSummary({ change }: { change: Change }): ReactElement {
  const { kind, version, previous_version, description } = change;
  const versions = [previous_version, version].filter(Boolean).join(" → ");
  const prefix = kind === "deployment" ? "" : `${kind.replaceAll("_", " ")}: `;
  return (
    <span className="truncate" title={description}>
      {prefix}
      {version ? versions : description}
    </span>
  );
}

export function VerdictBadge({ query: { response, error } }: { query: ApiQuery<VerdictReport> }): ReactNode {
  if (!response) return error && <Badge tone="warning">No verdict</Badge>;
  const { label, ...style } = VERDICTS[response.data.verdict];
  if (response.warnings.some(isIncompleteWarning))
    return <Badge tone="warning">{label} (incomplete data)</Badge>;
  return <Badge {...style}>{label}</Badge>;
}
