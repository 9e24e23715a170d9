// Completes the query in the URL from the stored profile types, and reads the baseline of a diff.

import type { ProfileTypeSummary } from "../../api/generated";
import { findTimeType } from "../../api/profiles";
import type { TimeRange } from "../../lib/time";
import {
  readProfileService,
  readProfileType,
  setProfileService,
  setProfileType,
} from "../../query/profileQuery";

/** The side of a diff with which the selected profiles are compared. */
export interface Baseline extends TimeRange {
  query: string;
}

/** Returns the types that a service has, or all types if `service` is empty. */
export function typesOfService(types: readonly ProfileTypeSummary[], service: string): ProfileTypeSummary[] {
  return types.filter(({ services }) => !service || services.includes(service));
}

/** Gives a query without a type the most useful one, if there is any. An empty query also gets a service. */
export function completeQuery(query: string, types: readonly ProfileTypeSummary[]): string {
  if (readProfileType(query)) return query;
  const candidates = typesOfService(types, readProfileService(query));
  const type = findTimeType(candidates) ?? candidates[0];
  if (!type) return query;
  return query ? setProfileType(query, type.id) : setProfileService(type.id, type.services[0] ?? "");
}

/** Selects a service, and another type if the service does not have the current one. */
export function switchService(query: string, service: string, types: readonly ProfileTypeSummary[]): string {
  const changed = setProfileService(query, service);
  const hasType = typesOfService(types, service).some(({ id }) => id === readProfileType(query));
  return hasType ? changed : completeQuery(setProfileType(changed, ""), types);
}

/** Returns a short name of a type, or its ID if another type has the same short name. */
export function describeType(id: string, allIds: readonly string[]): string {
  const shorten = (text: string): string => text.split(":").slice(0, 2).join(": ");
  return allIds.some((other) => other !== id && shorten(other) === shorten(id)) ? id : shorten(id);
}
