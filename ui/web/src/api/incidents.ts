// Incidents, and the inspection that finds them. Times are Unix seconds.

import { useEnvironment } from "../state/session";
import type { Params } from "../state/url";
import type { Finding, IncidentList, InspectionReport } from "./generated";
import { type ApiQuery, useApi, useApiOnce } from "./useApi";

export function incidentPath(id: string): string {
  return `/api/v1/incidents/${encodeURIComponent(id)}`;
}

/** An entity without an environment belongs to every environment. */
function isInEnvironment({ entity }: Finding, environment: string): boolean {
  return !environment || (entity.environment ?? environment) === environment;
}

function mapData<T>(query: ApiQuery<T>, map: (data: T) => T): ApiQuery<T> {
  const { response } = query;
  return { ...query, response: response && { ...response, data: map(response.data) } };
}

/** Loads the incidents of the selected environment. */
export function useIncidents(params: Params): ApiQuery<IncidentList> {
  const environment = useEnvironment();
  const query = useApi<IncidentList>({ path: "/api/v1/incidents", params });
  return mapData(query, (list) => ({
    ...list,
    incidents: list.incidents.filter(({ cause }) => isInEnvironment(cause, environment)),
  }));
}

/** Loads the findings of the selected environment at a time. A refresh does not repeat the inspection. */
export function useInspection(timeMs: number, isEnabled = true): ApiQuery<InspectionReport> {
  const environment = useEnvironment();
  const request = { path: "/api/v1/inspect", params: { time: timeMs / 1000 } };
  const query = useApiOnce<InspectionReport>(isEnabled ? request : undefined);
  return mapData(query, (report) => ({
    ...report,
    findings: report.findings.filter((finding) => isInEnvironment(finding, environment)),
  }));
}
