// Decides which services look unhealthy, and orders them.

import type { Incident } from "../../api/alerts";
import type { LatencyQuantiles, ServiceId, ServiceSummary } from "../../api/generated";
import { findService } from "../../api/serviceId";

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

export interface RankedService extends ServiceSummary {
  /** Whether the service is the likely cause of an incident, or else has a firing alert. */
  status?: "cause" | "firing";
}

/** Puts the services of incidents first, so that a service that always fails does not hide them. */
export function rankServices(
  services: readonly ServiceSummary[],
  incidents: readonly Incident[],
): RankedService[] {
  const byName = new Map<string, ServiceSummary[]>();
  for (const item of services) byName.set(item.service, [...(byName.get(item.service) ?? []), item]);
  const statuses = new Map<ServiceSummary, RankedService["status"]>();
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
