// The link from an incident to its analysis.

import type { Incident } from "../../api/generated";
import { baselineRangeParams } from "../../state/links";
import { rangeParams } from "../../state/timeRange";
import { type Params, screenHref } from "../../state/url";
import { toTimeRange } from "../investigate/analysis";
import { incidentOnset, incidentRange } from "./incidents";

/** The default length of the period that Investigate analyzes. */
const ANALYSIS_WINDOW_S = 300;

/** Returns a link that compares the first minutes of the cause with the incident's baseline. */
export function investigateIncidentHref(incident: Incident, params?: Params): string {
  const { id, cause, opened, baseline, recovered = Number.POSITIVE_INFINITY } = incident;
  const range = incidentRange(incident, Date.now());
  const windowEndS = incidentOnset(incident) + ANALYSIS_WINDOW_S;
  // A gradual problem is too small to analyze before its incident was opened.
  const at = Math.max(opened, Math.min(windowEndS, recovered, Math.floor(Date.now() / 1000)));

  return screenHref("investigate", {
    incident: id,
    ...rangeParams(range),
    ...baselineRangeParams(toTimeRange(baseline)),
    at,
    env: cause.entity.environment,
    ...params,
  });
}
