// Resolves the service that a link names.

import { type ServiceId, serviceKey } from "../../api/serviceId";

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
