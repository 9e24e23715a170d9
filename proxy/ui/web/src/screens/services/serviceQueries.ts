// Finds the queries that select the metrics, logs and spans of a service, whichever labels they have.

import type { ServiceId } from "../../api/catalog";
import type { MapNode } from "../../api/serviceMap";
import { type ApiQuery, useApi } from "../../api/useApi";
import type { Labels } from "../../lib/format";
import type { CorrelateReport, Neighbor } from "../../related/report";
import { useTimeRange } from "../../state/timeRange";

/** The server also counts the data of all callers and callees, so it only searches the service's last hour. */
const MAX_SEARCH_SECONDS = 3600;

/** Returns labels that identify a service as a starting point of `/api/v1/correlate`. */
export function serviceLabels({ service, namespace, environment }: ServiceId): Labels {
  return {
    service_name: service,
    ...(namespace && { service_namespace: namespace }),
    ...(environment && { deployment_environment_name: environment }),
  };
}

export function useServiceQueries(service: MapNode): { request: ApiQuery<unknown>; queries: Neighbor[] } {
  const { startMs, endMs } = useTimeRange();
  const end = Math.min(endMs / 1000, Math.ceil(service.last_seen ?? Number.POSITIVE_INFINITY));
  const window = Math.ceil(Math.max(2, Math.min(end - startMs / 1000, MAX_SEARCH_SECONDS)) / 2);
  const params = { series: JSON.stringify(serviceLabels(service)), time: end - window, window, limit: 0 };
  const request = useApi<CorrelateReport>(service.signals && { path: "/api/v1/correlate", params });
  const queries = request.response?.data.neighbors.filter(({ relation }) => relation === "service") ?? [];
  return { request, queries };
}
