// Decides which services look unhealthy, and orders them.

import type { Incident } from "../../api/alerts";
import type { CatalogService } from "../../api/catalog";
import { serviceKey } from "../../api/serviceId";

/** Most services fail now and then, so lower ratios are not highlighted. */
const NOTABLE_ERROR_RATIO = 0.02;

export interface RequestStats {
  request_rate?: number;
  error_ratio?: number;
  latency_seconds?: { p95: number };
}

export function hasNotableErrors({ error_ratio = 0 }: RequestStats): boolean {
  return error_ratio >= NOTABLE_ERROR_RATIO;
}

/** Orders by error ratio and then by latency. Services without requests come last. */
export function compareWorstFirst(a: RequestStats, b: RequestStats): number {
  return (
    (b.error_ratio ?? -1) - (a.error_ratio ?? -1) ||
    (b.latency_seconds?.p95 ?? 0) - (a.latency_seconds?.p95 ?? 0)
  );
}

export interface RankedService extends CatalogService {
  /** Whether the service is the likely cause of an incident, or else has a firing alert. */
  status?: "cause" | "firing";
}

/** Puts the services of incidents first, so that a service that always fails does not hide them. */
export function rankServices(
  services: readonly CatalogService[],
  incidents: readonly Incident[],
): RankedService[] {
  const statuses = new Map<string, RankedService["status"]>();
  for (const { service } of incidents.flatMap(({ alerts }) => alerts)) {
    if (service) statuses.set(serviceKey(service), "firing");
  }
  for (const { cause } of incidents) if (cause) statuses.set(serviceKey(cause), "cause");
  const urgency = ({ status }: RankedService): number => (status === "cause" ? 2 : status ? 1 : 0);
  return services
    .map((service) => ({ ...service, status: statuses.get(serviceKey(service)) }))
    .sort((a, b) => urgency(b) - urgency(a) || compareWorstFirst(a, b));
}
