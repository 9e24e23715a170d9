// The changes made to services, and the verdicts of deployments. Times are Unix seconds.

import type { TimeRange } from "../lib/time";
import { useEnvironment } from "../state/session";
import type { Change, ChangesReport, ServiceId, VerdictReport } from "./generated";
import { secondsParams } from "./series";
import { serviceKey, serviceParams } from "./serviceId";
import { type ApiQuery, useApi, useApiOnce } from "./useApi";

/** Each verdict takes several queries, so a list rates only its newest deployments. */
const MAX_RATED_DEPLOYMENTS = 3;

/** The verdict of an older deployment no longer changes, so a refresh does not load it again. */
const VERDICT_FINAL_AFTER_MS = 600_000;

export function changeKey(change: Change): string {
  return [serviceKey(change), change.time, change.kind, change.version, change.description].join();
}

export function isDeployment({ kind }: Change): boolean {
  return kind === "deployment" || kind === "rollback";
}

export function selectRated(changes: readonly Change[]): Change[] {
  return changes.filter(isDeployment).slice(0, MAX_RATED_DEPLOYMENTS);
}

/** Loads the changes of the selected environment or of one service, newest first. */
export function useChanges(range: TimeRange, service?: ServiceId): ApiQuery<ChangesReport> {
  const environment = useEnvironment();
  const filter = service ? serviceParams(service) : { environment };
  return useApi({ path: "/api/v1/changes", params: { ...secondsParams(range), ...filter } });
}

export function useVerdict(change: Change | undefined): ApiQuery<VerdictReport> {
  const params = change && { ...serviceParams(change), version: change.version, time: change.time };
  const request = params && { path: "/api/v1/changes/verdict", params };
  const finalTimeMs = (change?.time ?? 0) * 1000 + VERDICT_FINAL_AFTER_MS;
  // A good verdict covers the whole rated period. The measurements of a bad one can still change.
  return useApiOnce(request, ({ verdict }, loadTimeMs) => verdict === "good" || loadTimeMs > finalTimeMs);
}
