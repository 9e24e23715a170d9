// The clusters that the server's federation offers to the selected tenant.

import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import { useTenant } from "../state/session";
import { fetchApi } from "./client";
import type { FederationMember, FederationStatus } from "./generated";

/** The label that names the cluster of a series or a log stream. */
export const CLUSTER_LABEL = "__cluster__";
const STATUS_REQUEST = { path: "/api/v1/status/federation" };
const POLL_INTERVAL_MS = 15_000;

/**
 * Loads the members, of which there are none without federation. The request omits the selected clusters, so it also
 * succeeds if the selection is invalid.
 */
export function useMembers({ isPolling = false } = {}): UseQueryResult<FederationMember[]> {
  const tenant = useTenant();
  return useQuery({
    queryKey: [tenant, STATUS_REQUEST],
    queryFn: async ({ signal }) =>
      (await fetchApi<FederationStatus>(STATUS_REQUEST, { tenant, signal })).data.members,
    refetchInterval: ({ state }) => isPolling && state.data?.length !== 0 && POLL_INTERVAL_MS,
    // A reload whenever a component mounts would return a failed request to the pending state.
    retryOnMount: false,
  });
}

/** Returns the name of the cluster that serves the UI, if the federation has one for it. */
export function useLocalCluster(): string | undefined {
  return useMembers().data?.find(({ local }) => local)?.name;
}

export function useIsFederated(): boolean {
  return (useMembers().data?.length ?? 0) > 0;
}
