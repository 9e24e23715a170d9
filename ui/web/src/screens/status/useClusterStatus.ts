// Polls the cluster status. Unlike `useApi`, it keeps the last response when the server stops responding.

import { useQuery } from "@tanstack/react-query";
import { ApiError, type ApiResponse, fetchApi } from "../../api/client";
import type { ClusterView } from "../../api/generated";
import type { ApiQuery } from "../../api/useApi";
import { useDebounced } from "../../lib/useDebounced";

const REQUEST = { path: "/api/v1/status/cluster" };
const POLL_INTERVAL_MS = 2000;
/** Longer than the server's own timeout for the metadata group, so that its error message arrives. */
const REQUEST_TIMEOUT_MS = 8000;
const STALE_AFTER_MS = 6000;

export interface ClusterQuery extends ApiQuery<ClusterView> {
  updatedAtMs: number;
  isStale: boolean;
}

async function fetchStatus({ signal }: { signal: AbortSignal }): Promise<ApiResponse<ClusterView>> {
  const timeout = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  return fetchApi<ClusterView>(REQUEST, { signal: AbortSignal.any([signal, timeout]) }).catch((error) => {
    throw timeout.aborted ? new ApiError(`No response within ${REQUEST_TIMEOUT_MS / 1000} s.`, 0) : error;
  });
}

export function useClusterStatus(): ClusterQuery {
  const { data, error, dataUpdatedAt, isPending, refetch } = useQuery({
    queryKey: [REQUEST],
    queryFn: fetchStatus,
    refetchInterval: POLL_INTERVAL_MS,
    staleTime: 0,
    gcTime: 0,
  });
  // The debounced value only catches up when the updates have stopped.
  const isOverdue = useDebounced(dataUpdatedAt, STALE_AFTER_MS) === dataUpdatedAt;
  return {
    request: REQUEST,
    response: data,
    error: error ?? undefined,
    isLoading: isPending,
    retry: () => void refetch(),
    updatedAtMs: dataUpdatedAt,
    isStale: data !== undefined && (error !== null || isOverdue),
  };
}
