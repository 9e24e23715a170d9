// Finds the queries that select the metrics, logs and spans of a service, whichever labels they have.

import {
  type CorrelateReport,
  correlateRequest,
  type Neighbor,
  serviceOriginParams,
} from "../../api/correlate";
import type { MapNode } from "../../api/serviceMap";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useTimeRange } from "../../state/timeRange";

/** The server also counts the data of all callers and callees, so it only searches the service's last hour. */
const MAX_SEARCH_SECONDS = 3600;

export function useServiceQueries(service: MapNode): { request: ApiQuery<unknown>; queries: Neighbor[] } {
  const { startMs, endMs } = useTimeRange();
  const end = Math.min(endMs / 1000, Math.ceil(service.last_seen ?? Number.POSITIVE_INFINITY));
  const window = Math.ceil(Math.max(2, Math.min(end - startMs / 1000, MAX_SEARCH_SECONDS)) / 2);
  const params = { ...serviceOriginParams(service), time: end - window, window, limit: 0 };
  const request = useApi<CorrelateReport>(service.signals && correlateRequest(params));
  const queries = request.response?.data.neighbors.filter(({ relation }) => relation === "service") ?? [];
  return { request, queries };
}
