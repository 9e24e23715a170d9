// Links to the screens that show a service, a trace, an alert or the result of a query.

import type { SuggestedQuery } from "../api/catalog";
import { LANGUAGE_SCREENS } from "../api/series";
import type { ServiceId } from "../api/serviceId";
import type { Labels } from "../lib/format";
import { rangeParams } from "./timeRange";
import { type Params, screenHref } from "./url";

function scopeParams({ namespace, environment }: ServiceId): Params {
  return { namespace, ...(environment && { env: environment }) };
}

export function serviceHref(id: ServiceId, params?: Params): string {
  return screenHref("service", { name: id.service, ...scopeParams(id), ...params });
}

export function investigateServiceHref(id: ServiceId): string {
  return screenHref("investigate", { service: id.service, ...scopeParams(id) });
}

export function investigateAlertHref(labels: Labels): string {
  return screenHref("investigate", { alert: JSON.stringify(labels) });
}

export function traceHref(traceId: string, spanId?: string): string {
  return screenHref("trace", { id: traceId, span: spanId });
}

export function suggestedQueryHref({ language, query, start, end }: SuggestedQuery): string {
  const range = rangeParams({ startMs: start * 1000, endMs: end * 1000 });
  return screenHref(LANGUAGE_SCREENS[language], { q: query, ...range });
}

/** Returns a link to the map of a service's callers and callees. */
export function mapHref(id: ServiceId): string {
  return screenHref("map", { service: id.service, ...scopeParams(id) });
}
