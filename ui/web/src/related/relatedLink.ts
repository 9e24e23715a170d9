// Opens the Related panel, whose state is the `related` parameter of the URL.

import type { Labels } from "../lib/format";
import { currentHref, openHref, toSearchParams } from "../state/url";

/** A starting point of `/api/v1/correlate`. */
export type RelatedOrigin = { timeMs?: number } & (
  | { alert: Labels }
  | { series: Labels }
  | { exemplar: Labels; series?: Labels }
  | { log: Labels; line?: string }
  | { trace_id: string; span_id?: string }
  | { id: string }
);

export function relatedHref({ timeMs, ...origin }: RelatedOrigin): string {
  const entries = Object.entries(origin).map(([name, value]) => [
    name,
    typeof value === "object" ? JSON.stringify(value) : value,
  ]);
  const params = { ...Object.fromEntries(entries), time: timeMs && Math.round(timeMs) / 1000 };
  return currentHref({ related: String(toSearchParams(params)) });
}

export function openRelated(origin: RelatedOrigin): void {
  openHref(relatedHref(origin));
}
