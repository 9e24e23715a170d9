// The services of the resource catalog. Times are Unix seconds.

import { MINUTE_MS, type TimeRange } from "../lib/time";
import { useEnvironment } from "../state/session";
import type { SelectedTimeRange } from "../state/timeRange";
import type { Params } from "../state/url";
import type { ApiRequest } from "./client";
import type { ResourceList, ServiceList } from "./generated";
import { secondsParams } from "./series";
import { type ApiQuery, useApi, useApiOnce } from "./useApi";

const ENVIRONMENT_RELOAD_INTERVAL_MS = 5 * MINUTE_MS;

export const WITH_HEALTH: Params = { health: "true" };

export function servicesRequest(range: TimeRange, environment: string, params?: Params): ApiRequest {
  return { path: "/api/v1/services", params: { ...secondsParams(range), environment, ...params } };
}

/** Loads the services of the selected environment, unless `range` is undefined. */
export function useServices(range: TimeRange | undefined, params?: Params): ApiQuery<ServiceList> {
  const environment = useEnvironment();
  return useApi(range && servicesRequest(range, environment, params));
}

/** Loads the resources that match `params`, unless it is undefined. */
export function useResources(params: Params | undefined): ApiQuery<ResourceList> {
  return useApi(params && { path: "/api/v1/resources", params });
}

/**
 * Loads the environment of every resource. The list is large and rarely changes, so a relative range is widened to
 * whole intervals, and a refresh reloads the list only in a new interval or while it is empty.
 */
export function useEnvironmentNames({ startMs, endMs, isRelative }: SelectedTimeRange): string[] {
  const stepMs = isRelative ? ENVIRONMENT_RELOAD_INTERVAL_MS : 1;
  const range = { startMs: Math.floor(startMs / stepMs) * stepMs, endMs: Math.ceil(endMs / stepMs) * stepMs };
  const { response } = useApiOnce<ResourceList>(
    { path: "/api/v1/resources", params: secondsParams(range) },
    ({ resources }) => resources.length > 0,
  );
  return response?.data.resources.flatMap(({ environment }) => environment ?? []) ?? [];
}
