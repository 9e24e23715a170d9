// Finds the slowest traces of a time range. A search returns only the newest matches, so this bisects a minimum
// duration until one page holds all traces that reach it.

import type { ApiResponse } from "../../api/client";
import { formatSeconds } from "../../lib/format";
import type { SearchData, SearchTrace } from "./traceRows";

const MAX_SEARCHES = 16;

/** Returns the newest `pageSize` traces that last at least `minMs`. */
type SearchPage = (minMs: number, pageSize: number) => Promise<ApiResponse<SearchData>>;

/** Returns the `limit` slowest traces, the slowest first. Durations are compared in whole milliseconds. */
export async function findSlowestTraces(search: SearchPage, limit: number): Promise<ApiResponse<SearchData>> {
  const pageSize = 2 * limit;
  const warnings = new Set<string>();
  let slowest: SearchTrace[] = [];
  let durationMs = 0;
  let minMs = 0;
  // All traces that last at least this long have been seen.
  let completeFromMs = Number.POSITIVE_INFINITY;

  for (let count = 1; ; count++) {
    const page = await search(minMs, pageSize);
    durationMs += page.durationMs;
    for (const warning of page.warnings) warnings.add(warning);
    if (page.data.traces.length < pageSize) completeFromMs = minMs;

    const byId = new Map([...slowest, ...page.data.traces].map((trace) => [trace.traceID, trace]));
    slowest = [...byId.values()].sort((a, b) => b.durationMs - a.durationMs).slice(0, limit);

    // Only a trace of at least this duration would change the result.
    const neededMs = (slowest[limit - 1]?.durationMs ?? 0) + 1;
    if (completeFromMs <= neededMs) break;
    if (count === MAX_SEARCHES) {
      const duration = formatSeconds(neededMs / 1000);
      warnings.add(`the ranking is incomplete: traces over ${duration} may be missing; narrow the query`);
      break;
    }

    minMs = Number.isFinite(completeFromMs)
      ? Math.floor(Math.sqrt(neededMs * completeFromMs))
      : Math.max(2 * neededMs, slowest[0]?.durationMs ?? 0);
  }
  return { data: { traces: slowest }, warnings: [...warnings], durationMs };
}
