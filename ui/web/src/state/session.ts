// The signed-in user, and the selected tenant, clusters and environment.

import { createContext, useContext, useMemo } from "react";
import type { QueryScope } from "../api/client";
import type { Whoami } from "../api/generated";
import { parseClusters } from "./clusters";
import { useParam } from "./url";

export const IdentityContext = createContext<Whoami | undefined>(undefined);

export function useIdentity(): Whoami {
  const identity = useContext(IdentityContext);
  if (!identity) throw new Error("useIdentity was called before sign-in");
  return identity;
}

/** Returns whether the user may use the cluster-wide APIs. */
export function useIsClusterAdmin(): boolean {
  const { all_tenants, rights } = useIdentity();
  return all_tenants && rights.includes("admin");
}

/** Returns whether the user may change the configuration of the selected tenant. */
export function useIsAdmin(): boolean {
  return useIdentity().rights.includes("admin");
}

export function useTenant(): string {
  const defaultTenant = useIdentity().default_tenant;
  return useParam("tenant") || defaultTenant;
}

/** Returns the sorted names of the selected clusters, or an empty list for all clusters. */
export function useSelectedClusters(): string[] {
  return parseClusters(useParam("clusters"));
}

/** Returns the selected tenant and clusters. The object keeps its identity until they change. */
export function useQueryScope(): QueryScope {
  const [tenant, clusters] = [useTenant(), useSelectedClusters().join(",")];
  return useMemo(() => ({ tenant, clusters }), [tenant, clusters]);
}

/** Returns the selected environment, or an empty string for all environments. */
export function useEnvironment(): string {
  return useParam("env");
}
