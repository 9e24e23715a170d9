// Links to the screens that show an entity, a service, a trace, an alert or the result of a query.

import type { EntityId, EntityKind, RelatedQuery, ServiceId } from "../api/generated";
import { LANGUAGE_SCREENS } from "../api/series";
import type { Labels } from "../lib/format";
import type { TimeRange } from "../lib/time";
import { rangeParams } from "./timeRange";
import { type Params, screenHref } from "./url";

/** The fields that a link needs from a query that the server suggests. Times are Unix seconds. */
type LinkedQuery = Pick<RelatedQuery, "language" | "query" | "span_id" | "start" | "end">;

const SERVICE_PARTS: readonly EntityKind[] = ["endpoint", "instance", "exception"];

function scopeParams({ namespace, environment }: Omit<ServiceId, "service">): Params {
  return { namespace, ...(environment && { env: environment }) };
}

export function serviceHref(id: ServiceId, params?: Params): string {
  return screenHref("service", { name: id.service, ...scopeParams(id), ...params });
}

/** Returns a link to the screen that shows an entity. The parts of a service are on the service's screen. */
export function entityHref(id: EntityId): string {
  const { kind, name, parent } = id;
  if (kind === "slo") return screenHref("slo", { name });
  if (kind === "service") return serviceHref({ ...id, service: name });
  if (parent && SERVICE_PARTS.includes(kind)) return serviceHref({ ...id, service: parent });
  return screenHref("entity", { kind, name, parent, ...scopeParams(id) });
}

export function investigateServiceHref(id: ServiceId): string {
  return screenHref("investigate", { service: id.service, ...scopeParams(id) });
}

/** Returns a link to the form for a new SLO of a service, or of one of its endpoints. */
export function createSloHref(id: ServiceId, endpoint?: string): string {
  return screenHref("slos", { create: 1, service: id.service, ...scopeParams(id), endpoint });
}

export function investigateAlertHref(labels: Labels, params?: Params): string {
  return screenHref("investigate", { alert: JSON.stringify(labels), ...params });
}

/** An incident has its own time range, so the link drops the selected one. */
export function incidentHref(id: string): string {
  return screenHref("incident", { id, from: undefined, to: undefined });
}

export function traceHref(traceId: string, spanId?: string): string {
  return screenHref("trace", { id: traceId, span: spanId });
}

/** Returns a link to a query in the current time range, unless `params` has another. */
export function queryHref(
  { language, query, span_id }: Omit<LinkedQuery, "start" | "end">,
  params?: Params,
): string {
  if (language === "pyroscope") return screenHref("profiles", { query, span_id, ...params });
  return screenHref(LANGUAGE_SCREENS[language], { q: query, ...params });
}

export function suggestedQueryHref(suggested: LinkedQuery, params?: Params): string {
  const range = rangeParams({ startMs: suggested.start * 1000, endMs: suggested.end * 1000 });
  return queryHref(suggested, { ...range, ...params });
}

/** Returns the URL parameters that compare a profile with another period. */
export function baselineRangeParams(range: TimeRange): Params {
  const { from, to } = rangeParams(range);
  return { baseline_start: from, baseline_end: to };
}

/** Returns a link to the map of a service's callers and callees. */
export function mapHref(id: ServiceId): string {
  return screenHref("map", { service: id.service, ...scopeParams(id) });
}
