// Orders services by the server's rating of their health.

import type { Alert, Incident } from "../../api/alerts";
import type { Entity, EntityMetric, LatencyQuantiles, ServiceId, ServiceSummary } from "../../api/generated";
import { findService, serviceKey } from "../../api/serviceId";
import { toServiceId } from "../entities/entities";

/** The error ratio from which the server calls any entity failing, whatever its earlier ratio. */
export const HIGH_ERROR_RATIO = 0.05;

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
  /** The firing alerts of the service. */
  alerts: Alert[];
}

/** Puts the services of incidents first, so that a service that always fails does not hide them. */
export function rankServices(
  services: readonly ListedService[],
  incidents: readonly Incident[],
): RankedService[] {
  const ranked = services.map((service): RankedService => ({ ...service, alerts: [] }));
  const byName = new Map<string, RankedService[]>();
  for (const item of ranked) byName.set(item.service, [...(byName.get(item.service) ?? []), item]);
  // An alert omits the namespace and the environment unless they are needed to identify its service.
  const find = (id: ServiceId | undefined): RankedService[] =>
    id ? findService(byName.get(id.service) ?? [], id) : [];

  for (const alert of incidents.flatMap(({ alerts }) => alerts)) {
    for (const service of find(alert.service)) {
      service.status = "firing";
      service.alerts.push(alert);
    }
  }
  for (const service of incidents.flatMap(({ cause }) => find(cause))) service.status = "cause";

  const urgency = ({ status, symptoms }: RankedService): number =>
    status === "cause" ? 3 : status ? 2 : symptoms ? 1 : 0;
  return ranked.sort((a, b) => urgency(b) - urgency(a) || compareWorstFirst(a, b));
}
