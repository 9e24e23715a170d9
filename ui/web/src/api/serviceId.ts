// The identity of a service, and its forms in requests, links and text.

import type { Labels } from "../lib/format";
import type { Params } from "../state/url";
import type { ServiceId } from "./generated";

/** Returns a string that identifies a service, for use as a key. */
export function serviceKey({ service, namespace = "", environment = "" }: ServiceId): string {
  return JSON.stringify([environment, namespace, service]);
}

/** Returns the API parameters that select a service. */
export function serviceParams({ service, namespace, environment }: ServiceId): Params {
  return { service, namespace, environment };
}

/** Returns labels that identify a service as a starting point of `/api/v1/correlate`. */
export function serviceLabels({ service, namespace, environment }: ServiceId): Labels {
  return {
    service_name: service,
    ...(namespace && { service_namespace: namespace }),
    ...(environment && { deployment_environment_name: environment }),
  };
}

export function formatScope({ namespace, environment }: Omit<ServiceId, "service">): string {
  return [namespace, environment].filter(Boolean).join(" · ");
}

/** Returns the exact match, or else all services that fit. An empty namespace or environment fits any. */
export function findService<T extends ServiceId>(services: readonly T[], wanted: ServiceId): T[] {
  const fits = (field: keyof ServiceId, id: ServiceId): boolean =>
    !wanted[field] || wanted[field] === id[field];
  const matches = services.filter(
    (id) => id.service === wanted.service && fits("namespace", id) && fits("environment", id),
  );
  const exact = matches.find((id) => serviceKey(id) === serviceKey(wanted));
  return exact ? [exact] : matches;
}
