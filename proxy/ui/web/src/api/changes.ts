// The changes made to services, and the verdicts of deployments. Times are Unix seconds.

import type { TimeRange } from "../lib/time";
import { useEnvironment } from "../state/session";
import type { SuggestedQuery } from "./catalog";
import { type QueryLanguage, secondsParams } from "./series";
import { type ServiceId, serviceKey, serviceParams } from "./serviceId";
import { type ApiQuery, useApi, useApiOnce } from "./useApi";

/** Each verdict takes several queries, so a list rates only its newest deployments. */
const MAX_RATED_DEPLOYMENTS = 3;

/** The verdict of an older deployment no longer changes, so a refresh does not load it again. */
const VERDICT_FINAL_AFTER_MS = 600_000;

export interface ServiceChange extends ServiceId {
  time: number;
  kind: string;
  version?: string;
  previous_version?: string;
  image?: string;
  revision?: string;
  description: string;
  sources: string[];
  evidence?: SuggestedQuery;
}

export interface VerdictReport {
  verdict: "good" | "bad" | "not_enough_data";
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

export function changeKey(change: ServiceChange): string {
  return [serviceKey(change), change.time, change.kind, change.version, change.description].join();
}

export function isDeployment({ kind }: ServiceChange): boolean {
  return kind === "deployment" || kind === "rollback";
}

export function selectRated(changes: readonly ServiceChange[]): ServiceChange[] {
  return changes.filter(isDeployment).slice(0, MAX_RATED_DEPLOYMENTS);
}

/** Loads the changes of the selected environment or of one service, newest first. */
export function useChanges(range: TimeRange, service?: ServiceId): ApiQuery<{ changes: ServiceChange[] }> {
  const environment = useEnvironment();
  const filter = service ? serviceParams(service) : { environment };
  return useApi({ path: "/api/v1/changes", params: { ...secondsParams(range), ...filter } });
}

export function useVerdict(change: ServiceChange | undefined): ApiQuery<VerdictReport> {
  const params = change && { ...serviceParams(change), version: change.version, time: change.time };
  const request = params && { path: "/api/v1/changes/verdict", params };
  const finalTimeMs = (change?.time ?? 0) * 1000 + VERDICT_FINAL_AFTER_MS;
  // A good verdict covers the whole rated period. The measurements of a bad one can still change.
  return useApiOnce(request, ({ verdict }, loadTimeMs) => verdict === "good" || loadTimeMs > finalTimeMs);
}
