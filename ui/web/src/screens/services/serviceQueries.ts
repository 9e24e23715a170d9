// Finds the queries that select the metrics, logs and spans of a service, whichever labels they have.

import { correlatePeriodParams, correlateRequest, serviceOriginParams } from "../../api/correlate";
import type { CorrelateReport, MapNode, RelatedQuery } from "../../api/generated";
import { type ApiQuery, useApiOnce } from "../../api/useApi";
import { useTimeRange } from "../../state/timeRange";

/** The server also counts the data of all callers and callees, so it only searches the service's last hour. */
const SEARCH_LENGTH_MS = 3_600_000;
/** The end of the search is rounded up to this, so that most refreshes do not repeat it. */
const SEARCH_ALIGNMENT_MS = 300_000;

export function useServiceQueries(service: MapNode): { request: ApiQuery<unknown>; queries: RelatedQuery[] } {
  const lastMs = Math.min(useTimeRange().endMs, (service.last_seen ?? Number.POSITIVE_INFINITY) * 1000);
  const endMs = Math.ceil(lastMs / SEARCH_ALIGNMENT_MS) * SEARCH_ALIGNMENT_MS;
  const params = {
    ...serviceOriginParams(service),
    ...correlatePeriodParams({ startMs: endMs - SEARCH_LENGTH_MS, endMs }),
    // A signal that arrives later repeats the search.
    signals: service.signals?.join(),
    limit: 0,
  };
  const request = useApiOnce<CorrelateReport>(service.signals && correlateRequest(params));
  const queries = request.response?.data.neighbors.filter(({ relation }) => relation === "service") ?? [];
  return { request, queries };
}
