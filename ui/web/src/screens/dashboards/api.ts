// The dashboard API, which follows Grafana's.

import type { ApiRequest } from "../../api/client";
import { queryClient } from "../../api/useApi";
import { useIdentity } from "../../state/session";
import { screenHref } from "../../state/url";
import type { DashboardJson } from "./model/schema";

const API_PATH = "/grafana/api";

export interface DashboardSummary {
  uid: string;
  title: string;
  tags: string[];
  folderUid?: string;
  folderTitle?: string;
}

export interface StoredDashboard {
  dashboard: DashboardJson;
  meta: { folderUid?: string; provisioned: boolean };
}

export interface DashboardVersion {
  version: number;
  created: string;
  createdBy: string;
  message: string;
}

export interface SaveOptions {
  folderUid?: string;
  /** Without it, saving fails with status 412 if the stored version is not the dashboard's. */
  overwrite?: boolean;
  message?: string;
}

export function searchRequest(isDeleted = false): ApiRequest {
  return { path: `${API_PATH}/search`, params: { deleted: isDeleted ? "true" : undefined } };
}

export function dashboardRequest(uid: string, suffix = ""): ApiRequest {
  return { path: `${API_PATH}/dashboards/uid/${encodeURIComponent(uid)}${suffix}` };
}

export function saveRequest(dashboard: DashboardJson, options: SaveOptions = {}): ApiRequest {
  return { path: `${API_PATH}/dashboards/db`, method: "POST", json: { dashboard, ...options } };
}

export function newDashboard(title: string): DashboardJson {
  return { title, schemaVersion: 39, panels: [] };
}

/** Reloads the dashboards and versions, which a refresh does not. Call it after every change. */
export function reloadDashboards(): Promise<void> {
  return queryClient.resetQueries({
    predicate: ({ queryKey }) => JSON.stringify(queryKey).includes(API_PATH),
  });
}

export function dashboardHref(uid: string): string {
  return screenHref("dashboard", { uid });
}

export function useCanEditDashboards(): boolean {
  const { rights } = useIdentity();
  return rights.includes("admin") || (rights.includes("read") && rights.includes("write"));
}
