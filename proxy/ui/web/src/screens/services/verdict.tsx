// Loads and labels deployment verdicts.

import { CircleAlert, CircleCheck, CircleDashed } from "lucide-react";
import type { ReactElement } from "react";
import { type ServiceChange, serviceParams } from "../../api/catalog";
import type { QueryLanguage } from "../../api/series";
import { type ApiQuery, useApi, useApiOnce } from "../../api/useApi";
import { Badge } from "../../components/status";
import { useRefreshTimeMs } from "../../state/timeRange";

/** Each verdict takes several queries, so a list rates only its newest deployments. */
const MAX_RATED_DEPLOYMENTS = 3;

/** The verdict of an older deployment no longer changes, so a refresh does not load it again. */
const VERDICT_FINAL_AFTER_MS = 600_000;

const VERDICTS = {
  good: { tone: "ok", icon: CircleCheck, label: "Good" },
  bad: { tone: "error", icon: CircleAlert, label: "Bad" },
  not_enough_data: { tone: "neutral", icon: CircleDashed, label: "Not enough data" },
} as const;

export interface VerdictReport {
  verdict: keyof typeof VERDICTS;
  summary: string;
  method?: "versions" | "before_after";
  window?: { start: number; end: number };
  baseline?: { start: number; end: number };
  measurements?: {
    kind: string;
    regression: boolean;
    description: string;
    language: QueryLanguage;
    query: string;
  }[];
}

export function isDeployment({ kind }: ServiceChange): boolean {
  return kind === "deployment" || kind === "rollback";
}

export function selectRated(changes: readonly ServiceChange[]): ServiceChange[] {
  return changes.filter(isDeployment).slice(0, MAX_RATED_DEPLOYMENTS);
}

export function useVerdict(change: ServiceChange | undefined): ApiQuery<VerdictReport> {
  const params = change && { ...serviceParams(change), version: change.version, time: change.time };
  const request = params && { path: "/api/v1/changes/verdict", params };
  const isFinal = useRefreshTimeMs() - (change?.time ?? 0) * 1000 > VERDICT_FINAL_AFTER_MS;
  const final = useApiOnce<VerdictReport>(isFinal ? request : undefined);
  const preliminary = useApi<VerdictReport>(isFinal ? undefined : request);
  return isFinal ? final : preliminary;
}

export function VerdictBadge({ report }: { report: VerdictReport }): ReactElement {
  const { label, ...style } = VERDICTS[report.verdict];
  return <Badge {...style}>{label}</Badge>;
}
