// The receivers and scrape jobs in the configuration store.

import type { SetupList } from "../../api/generated";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useIsClusterAdmin, useTenant } from "../../state/session";

export interface SetupSection {
  path: string;
  /** What the buttons call an entry. */
  noun: string;
  namePlaceholder: string;
  exportFile: string;
  /** What deleting an entry does. */
  deletionEffect: string;
}

export const RECEIVERS: SetupSection = {
  path: "/api/v1/admin/receivers",
  noun: "receiver",
  namePlaceholder: "team-chat",
  exportFile: "alertmanager.yaml",
  deletionEffect: "It gets no further notifications, and its secrets are deleted.",
};

export const SCRAPE_JOBS: SetupSection = {
  path: "/api/v1/admin/scrape-jobs",
  noun: "scrape job",
  namePlaceholder: "node",
  exportFile: "prometheus.yml",
  deletionEffect: "Its targets are no longer scraped. The stored samples remain.",
};

/** Loads the entries of a section, unless the user is not a cluster administrator. */
export function useSetupList({ path }: SetupSection): ApiQuery<SetupList> {
  const isSingleTenant = !useTenant().includes("|");
  return useApi<SetupList>(useIsClusterAdmin() && isSingleTenant ? { path } : undefined);
}
