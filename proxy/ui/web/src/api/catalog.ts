// The services of the resource catalog, and the changes made to them. Times are Unix seconds.

import type { TimeRange } from "../lib/time";
import { useEnvironment } from "../state/session";
import type { Params } from "../state/url";
import { type QueryLanguage, secondsParams } from "./series";
import { type ServiceId, serviceKey } from "./serviceId";
import { type ApiQuery, useApi } from "./useApi";

export type Signal = "metrics" | "logs" | "traces";

export { type ServiceId, serviceKey };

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

/** A query that the server suggests, with the range in which it returns the data in question. */
export interface SuggestedQuery {
  language: QueryLanguage;
  query: string;
  start: number;
  end: number;
}

export interface ServiceChange extends ServiceId {
  time: number;
  kind: string;
  version?: string;
  previous_version?: string;
  image?: string;
  revision?: string;
  description: string;
  sources: string[];
  evidence?: SuggestedQuery;
}

/** Returns the API parameters that select a service. */
export function serviceParams({ service, namespace, environment }: ServiceId): Params {
  return { service, namespace, environment };
}

/** Loads the services of the selected environment. */
export function useServices(range: TimeRange): ApiQuery<{ services: CatalogService[] }> {
  const environment = useEnvironment();
  return useApi({ path: "/api/v1/services", params: { ...secondsParams(range), environment } });
}

/** Loads the changes of the selected environment or of one service, newest first. */
export function useChanges(range: TimeRange, service?: ServiceId): ApiQuery<{ changes: ServiceChange[] }> {
  const environment = useEnvironment();
  const filter = service ? serviceParams(service) : { environment };
  return useApi({ path: "/api/v1/changes", params: { ...secondsParams(range), ...filter } });
}
