// The link from an incident to its analysis.

import type { Incident } from "../../api/generated";
import { baselineRangeParams } from "../../state/links";
import { rangeParams } from "../../state/timeRange";
import { type Params, screenHref } from "../../state/url";
import { incidentRange } from "./incidents";

/** The default length of the period that Investigate analyzes. */
const ANALYSIS_WINDOW_S = 300;

/** Returns a link that compares the first minutes of the cause with the incident's baseline. */
export function investigateIncidentHref(incident: Incident, params?: Params): string {
  const { cause, onset, opened, baseline, recovered = Number.POSITIVE_INFINITY } = incident;
  const range = incidentRange(incident, Date.now());
  const windowEndS = (incident.cause_onset ?? onset) + ANALYSIS_WINDOW_S;
  // A gradual problem is too small to analyze before its incident was opened.
  const at = Math.max(opened, Math.min(windowEndS, recovered, Math.floor(Date.now() / 1000)));

  return screenHref("investigate", {
    ...rangeParams(range),
    ...baselineRangeParams({ startMs: baseline.start * 1000, endMs: baseline.end * 1000 }),
    at,
    env: cause.entity.environment,
    ...params,
  });
}
