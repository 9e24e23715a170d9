// Loads precise latency quantiles, or coarse ones from roll-ups if there are too many spans to read.

import { ApiError, type ApiRequest, type ApiResponse, fetchApi, type RequestOptions } from "../../api/client";
import { PRECISE_HINT } from "./traffic";

/** The statuses of a query that exceeds a limit or times out. */
const LIMIT_STATUSES = [400, 503];
const COARSE_WARNING =
  "Latencies are estimates that can be off by up to a factor of two. Select a shorter time range for precise values.";

/** Sends the `p95` query of `trafficQueries`, and repeats it without the hint if it exceeds a limit. */
export async function fetchLatency<T>(request: ApiRequest, options: RequestOptions): Promise<ApiResponse<T>> {
  try {
    return await fetchApi<T>(request, options);
  } catch (error) {
    if (!(error instanceof ApiError && LIMIT_STATUSES.includes(error.status))) throw error;
    const q = String(request.params?.q).replace(PRECISE_HINT, "");
    const response = await fetchApi<T>({ ...request, params: { ...request.params, q } }, options);
    return { ...response, warnings: [...response.warnings, COARSE_WARNING] };
  }
}
