// The services of the resource catalog. Times are Unix seconds.

import type { TimeRange } from "../lib/time";
import { useEnvironment } from "../state/session";
import type { Params } from "../state/url";
import { type QueryLanguage, secondsParams } from "./series";
import type { ServiceId } from "./serviceId";
import { type ApiQuery, useApi } from "./useApi";

export type Signal = "metrics" | "logs" | "traces";

export interface CatalogService extends ServiceId {
  signals: Signal[];
  first_seen: number;
  last_seen: number;
  instances: number;
  versions?: string[];
  requests?: number;
  errors?: number;
  request_rate?: number;
  error_ratio?: number;
  latency_seconds?: { p50: number; p95: number; p99: number };
}

/** An item of `/api/v1/resources`. A pod or a host may belong to no service. */
export interface CatalogResource extends Partial<ServiceId> {
  instance?: string;
  pod?: string;
  node?: string;
  version?: string;
  signals: Signal[];
  last_seen: number;
}

/** A query that the server suggests, with the range in which it returns the data in question. */
export interface SuggestedQuery {
  language: QueryLanguage;
  query: string;
  start: number;
  end: number;
}

/** Loads the services of the selected environment. */
export function useServices(range: TimeRange): ApiQuery<{ services: CatalogService[] }> {
  const environment = useEnvironment();
  return useApi({ path: "/api/v1/services", params: { ...secondsParams(range), environment } });
}

/** Loads the resources that match `params`, unless it is undefined. */
export function useResources(params: Params | undefined): ApiQuery<{ resources: CatalogResource[] }> {
  return useApi(params && { path: "/api/v1/resources", params });
}
