// Loads API responses into components, with caching per query scope and cancellation of superseded requests.

import {
  keepPreviousData,
  notifyManager,
  QueryClient,
  type UseQueryResult,
  useQuery,
} from "@tanstack/react-query";
import { useEffect, useEffectEvent, useSyncExternalStore } from "react";
import { useQueryScope } from "../state/session";
import { onRefresh, useRefreshTimeMs } from "../state/timeRange";
import { ApiError, type ApiRequest, type ApiResponse, fetchApi, type QueryScope } from "./client";
import { isIncompleteWarning } from "./warnings";

/** Status 0 means that the server did not respond. */
const UNAVAILABLE_STATUSES = [0, 502, 503];
const LIVE_INTERVAL_MS = 5000;
const MAX_IDLE_WAIT_MS = 500;

export const queryClient = new QueryClient({
  defaultOptions: {
    // Only `refresh` reloads results. Requests also run while offline, because the server may be on this machine.
    queries: { retry: false, staleTime: Number.POSITIVE_INFINITY, gcTime: 60_000, networkMode: "always" },
  },
});

/** The state of a request, which `QueryPanel` and `QueryResult` display. */
export interface ApiQuery<T> {
  request: ApiRequest | undefined;
  /** The latest response. It belongs to the previous request while a new one is loading. */
  response: ApiResponse<T> | undefined;
  error: Error | undefined;
  isLoading: boolean;
  retry(): void;
}

/** Sends `request`, unless it is undefined, and sends it again on every refresh. `load` reads the response. */
export function useApi<T>(request: ApiRequest | undefined, load = fetchApi<T>): ApiQuery<T> {
  return toApiQuery(request, useRequest(request, load, useRefreshTimeMs()));
}

/**
 * Like `useApi`, for a result that is expensive or rarely changes. A refresh repeats the request only if the server,
 * a cluster or a shard was unavailable, or if `isFinal` returns false.
 */
export function useApiOnce<T>(
  request: ApiRequest | undefined,
  isFinal?: (data: T, loadTimeMs: number) => boolean,
): ApiQuery<T> {
  const query = useRequest(request, fetchApi<T>, 0);
  const reloadIfNeeded = useEffectEvent(() => {
    const { data: response, dataUpdatedAt, error, isFetching } = query;
    if (!request || isFetching) return;
    const needsReload = error
      ? error instanceof ApiError && UNAVAILABLE_STATUSES.includes(error.status)
      : response &&
        (response.warnings.some(isIncompleteWarning) || isFinal?.(response.data, dataUpdatedAt) === false);
    if (needsReload) query.refetch();
  });
  useEffect(() => onRefresh(() => reloadIfNeeded()), []);
  return toApiQuery(request, query);
}

/**
 * Like `useApi`, for state that users act on. It also reloads every few seconds while the tab is visible, and it keeps
 * the last response next to the error if a reload fails.
 */
export function useLiveApi<T>(request: ApiRequest | undefined): ApiQuery<T> {
  const query = useRequest(request, fetchApi<T>, 0, { staleTime: 0, refetchInterval: LIVE_INTERVAL_MS });
  const reload = useEffectEvent(() => request && query.refetch());
  useEffect(() => onRefresh(() => reload()), []);
  return toApiQuery(request, query);
}

/** Returns whether a response on the screen is incomplete, including those that no panel shows warnings for. */
export function useHasIncompleteData(): boolean {
  return useSyncExternalStore(subscribeToResponses, () =>
    queryClient
      .getQueriesData<Partial<ApiResponse<unknown>>>({ type: "active" })
      .some(([, response]) => response?.warnings?.some(isIncompleteWarning)),
  );
}

function subscribeToResponses(onChange: () => void): () => void {
  // The cache also changes while other components render, so the notification must be deferred.
  return queryClient.getQueryCache().subscribe(notifyManager.batchCalls(onChange));
}

/** Sends a request before the component that needs it renders. Only the keys of `useApi` have a refresh time. */
export function prefetchApi(scope: QueryScope, request: ApiRequest, refreshTimeMs = 0): void {
  queryClient.prefetchQuery({
    queryKey: [scope, request, refreshTimeMs],
    queryFn: ({ signal }) => fetchApi(request, { ...scope, signal }),
  });
}

/** Resolves when the requests of the screen that is being rendered have finished, or after a short time. */
export async function waitForRequests(): Promise<void> {
  const deadlineMs = performance.now() + MAX_IDLE_WAIT_MS;
  do await new Promise((resolve) => setTimeout(resolve, 20));
  while (queryClient.isFetching() > 0 && performance.now() < deadlineMs);
}

/** Reloads the responses of some routes after a change, because a refresh skips those of `useApiOnce`. */
export function reloadPaths(...paths: string[]): void {
  for (const path of paths) queryClient.invalidateQueries({ queryKey: [{}, { path }] });
}

/** Keeps only some warnings of a response. Use it if the caller presents the others in its own way. */
export function filterWarnings<T>(query: ApiQuery<T>, shouldKeep: (warning: string) => boolean): ApiQuery<T> {
  const { response } = query;
  return { ...query, response: response && { ...response, warnings: response.warnings.filter(shouldKeep) } };
}

function useRequest<T>(
  request: ApiRequest | undefined,
  load: typeof fetchApi<T>,
  refreshTimeMs: number,
  polling?: { staleTime: number; refetchInterval: number },
): UseQueryResult<ApiResponse<T>> {
  const scope = useQueryScope();
  return useQuery({
    queryKey: [scope, request, refreshTimeMs],
    queryFn: ({ signal }) => load(request as ApiRequest, { ...scope, signal }),
    enabled: request !== undefined,
    placeholderData: keepPreviousData,
    // Comparing a large response with the previous one costs more than rendering it.
    structuralSharing: false,
    ...polling,
  });
}

function toApiQuery<T>(request: ApiRequest | undefined, query: UseQueryResult<ApiResponse<T>>): ApiQuery<T> {
  return {
    request,
    response: request && query.data,
    error: query.error ?? undefined,
    isLoading: query.isFetching,
    // Several components can share a request, and must not cancel each other's reloads.
    retry: () => void query.refetch({ cancelRefetch: false }),
  };
}
