// Orders services by the server's rating of their health.

import type { Incident } from "../../api/alerts";
import type { Entity, EntityMetric, LatencyQuantiles, ServiceId, ServiceSummary } from "../../api/generated";
import { findService, serviceKey } from "../../api/serviceId";
import { toServiceId } from "../entities/entities";

export interface RequestStats extends Pick<ServiceSummary, "request_rate" | "error_ratio" | "is_failing"> {
  latency_seconds?: Pick<LatencyQuantiles, "p95">;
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

/** Adds the health metrics, and the services that only metrics name. */
export function addEntities(
  services: readonly ServiceSummary[],
  entities: readonly Entity[],
): ListedService[] {
  const listed = new Map<string, ListedService>(services.map((service) => [serviceKey(service), service]));
  for (const entity of entities) {
    const { signals, metrics, request_rate, error_ratio, is_failing } = entity;
    const id = toServiceId(entity);
    const service: ListedService = listed.get(serviceKey(id)) ?? {
      ...id,
      signals,
      instances: 0,
      versions: [],
    };
    const traffic = service.request_rate === undefined ? { request_rate, error_ratio, is_failing } : {};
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
  const urgency = ({ status, symptoms }: RankedService): number =>
    status === "cause" ? 3 : status ? 2 : symptoms ? 1 : 0;
  return services
    .map((service) => ({ ...service, status: statuses.get(service) }))
    .sort((a, b) => urgency(b) - urgency(a) || compareWorstFirst(a, b));
}
