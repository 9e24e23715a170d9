// The usage, limits and rejected data of tenants.

import type { TenantUsage, TenantUsageList } from "../../api/generated";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useIsClusterAdmin } from "../../state/session";
import { useAutoRefresh } from "../../state/timeRange";

/** Polls the usage of the selected tenant and, for a cluster administrator, of all tenants. */
export function useUsage(): { selected: ApiQuery<TenantUsage>; all: ApiQuery<TenantUsageList> } {
  useAutoRefresh(true);
  const isAdmin = useIsClusterAdmin();
  return {
    selected: useApi({ path: "/api/v1/status/usage" }),
    all: useApi(isAdmin ? { path: "/api/v1/admin/usage" } : undefined),
  };
}

export function countRejected({ rejected }: TenantUsage): number {
  return rejected.reduce((sum, { items }) => sum + items, 0);
}
