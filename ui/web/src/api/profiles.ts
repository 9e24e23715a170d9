// Builds requests for `/api/v1/profiles`, and converts and formats its results.

import { formatBytes, formatNumber, formatSeconds, type ValueFormatter } from "../lib/format";
import type { TimeRange } from "../lib/time";
import type { Params } from "../state/url";
import type { ApiRequest } from "./client";
import type { ProfileTotals, ProfileTypeSummary } from "./generated";
import { type SeriesPoint, secondsParams } from "./series";

export const PROFILES_PATH = "/api/v1/profiles";
/** The profile that contains a span's samples can start this long before or after the span. */
export const SPAN_MARGIN_MS = 120_000;
/** A multiple of the common upload intervals of 10 and 15 seconds, so that all steps have equally many profiles. */
export const MIN_TOTALS_STEP_MS = 30_000;

/** The values of `ProfileNode.function` that are not indexes into the functions. */
export const [ROOT_FUNCTION, PRUNED_FUNCTION] = [-1, -2];

export function profileRequest(route: string, range: TimeRange, params?: Params): ApiRequest {
  return { path: `${PROFILES_PATH}/${route}`, params: { ...params, ...secondsParams(range) } };
}

export function totalsRequest(query: string, range: TimeRange, stepMs: number): ApiRequest {
  // Aligned steps keep a chart's shape from changing on every refresh.
  const startMs = Math.floor(range.startMs / stepMs) * stepMs;
  return profileRequest("totals", { ...range, startMs }, { query, step: stepMs / 1000 });
}

/** Returns the points of an ungrouped result at the ends of their steps, where charts expect them. */
export function toTotalPoints({ series, step_ms }: ProfileTotals): SeriesPoint[] {
  return series[0]?.points.map(([timeMs, value]) => [timeMs + step_ms, value]) ?? [];
}

/** Returns the CPU time type, or else the wall time type. */
export function findTimeType(types: readonly ProfileTypeSummary[]): ProfileTypeSummary | undefined {
  const find = (sampleType: string): ProfileTypeSummary | undefined =>
    types.find((type) => type.sample_type === sampleType);
  return find("cpu") ?? find("wall");
}

const UNIT_FORMATTERS = new Map<string, ValueFormatter>([
  ["nanoseconds", (value) => formatSeconds(value / 1e9)],
  ["microseconds", (value) => formatSeconds(value / 1e6)],
  ["milliseconds", (value) => formatSeconds(value / 1e3)],
  ["seconds", formatSeconds],
  ["bytes", formatBytes],
]);

export function unitFormatter(unit: string): ValueFormatter {
  return UNIT_FORMATTERS.get(unit) ?? formatNumber;
}
