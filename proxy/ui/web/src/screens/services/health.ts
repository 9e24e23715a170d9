// Decides which services look unhealthy, and orders them.

import type { Incident } from "../../api/alerts";
import type { Entity, EntityMetric, LatencyQuantiles, ServiceId, ServiceSummary } from "../../api/generated";
import { findService, serviceKey } from "../../api/serviceId";
import { toServiceId } from "../entities/entities";
import { hasSpans } from "./traffic";

/** Most services fail now and then, so lower ratios are not highlighted. */
const NOTABLE_ERROR_RATIO = 0.02;

export interface RequestStats extends Pick<ServiceSummary, "request_rate" | "error_ratio"> {
  latency_seconds?: Pick<LatencyQuantiles, "p95">;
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

export interface ListedService extends Omit<ServiceSummary, "first_seen" | "last_seen"> {
  metrics?: EntityMetric[];
}

/** Adds the health metrics, the traffic of services without spans, and the services that only metrics name. */
export function addEntities(
  services: readonly ServiceSummary[],
  entities: readonly Entity[],
): ListedService[] {
  const listed = new Map<string, ListedService>(services.map((service) => [serviceKey(service), service]));
  for (const entity of entities) {
    const { signals, metrics, request_rate, error_ratio, latency_seconds } = entity;
    const id = toServiceId(entity);
    const service = listed.get(serviceKey(id)) ?? { ...id, signals, instances: 0, versions: [] };
    const traffic = hasSpans(service) ? {} : { request_rate, error_ratio, latency_seconds };
    listed.set(serviceKey(id), { ...service, ...traffic, metrics });
  }
  return [...listed.values()];
}

export interface RankedService extends ListedService {
  /** Whether the service is the likely cause of an incident, or else has a firing alert. */
  status?: "cause" | "firing";
}

/** Puts the services of incidents first, so that a service that always fails does not hide them. */
export function rankServices(
  services: readonly ListedService[],
  incidents: readonly Incident[],
): RankedService[] {
  const byName = new Map<string, ListedService[]>();
  for (const item of services) byName.set(item.service, [...(byName.get(item.service) ?? []), item]);
  const statuses = new Map<ListedService, RankedService["status"]>();
  // An alert omits the namespace and the environment unless they are needed to identify its service.
  function mark(id: ServiceId | undefined, status: RankedService["status"]): void {
    for (const match of id ? findService(byName.get(id.service) ?? [], id) : []) statuses.set(match, status);
  }
  for (const { service } of incidents.flatMap(({ alerts }) => alerts)) mark(service, "firing");
  for (const { cause } of incidents) mark(cause, "cause");
  const urgency = ({ status }: RankedService): number => (status === "cause" ? 2 : status ? 1 : 0);
  return services
    .map((service) => ({ ...service, status: statuses.get(service) }))
    .sort((a, b) => urgency(b) - urgency(a) || compareWorstFirst(a, b));
}
