// Loads API responses into components, with caching per tenant and cancellation of superseded requests.

import { keepPreviousData, QueryClient, useQuery } from "@tanstack/react-query";
import { useTenant } from "../state/session";
import { useRefreshTimeMs } from "../state/timeRange";
import { type ApiRequest, type ApiResponse, fetchApi } from "./client";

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
  return useRequest(request, load, useRefreshTimeMs());
}

/** Like `useApi`, but ignores refreshes. Use it for an expensive analysis of a fixed period. */
export function useApiOnce<T>(request: ApiRequest | undefined): ApiQuery<T> {
  return useRequest(request, fetchApi<T>, 0);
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
): ApiQuery<T> {
  const tenant = useTenant();
  const query = useQuery({
    queryKey: [tenant, request, refreshTimeMs],
    queryFn: ({ signal }) => load(request as ApiRequest, { tenant, signal }),
    enabled: request !== undefined,
    placeholderData: keepPreviousData,
    // Comparing a large response with the previous one costs more than rendering it.
    structuralSharing: false,
  });
  return {
    request,
    response: request && query.data,
    error: query.error ?? undefined,
    isLoading: query.isFetching,
    retry: () => void query.refetch(),
  };
}
