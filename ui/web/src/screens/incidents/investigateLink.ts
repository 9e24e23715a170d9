// The link from an incident to its analysis.

import { measuredPeriod } from "../../api/findings";
import type { Incident } from "../../api/generated";
import { baselineRangeParams } from "../../state/links";
import { rangeParams } from "../../state/timeRange";
import { type Params, screenHref } from "../../state/url";
import { toTimeRange } from "../investigate/analysis";
import { incidentOnset, incidentRange } from "./incidents";

/** The default length of the period that Investigate analyzes. */
const ANALYSIS_WINDOW_S = 300;

/** Returns the parameters that select the period in which the figures of the incident were measured, if it has one. */
export function measuredParams({ cause, baseline }: Incident): Params | undefined {
  const period = measuredPeriod(cause);
  if (!period) return undefined;

  const window = `${Math.round((period.end - period.start) / 60)}m`;
  return { at: period.end, window, ...baselineRangeParams(toTimeRange(baseline)) };
}

/** Returns a link that compares the measured period, or else the first minutes of the cause, with the incident's baseline. */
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
    ...measuredParams(incident),
    env: cause.entity.environment,
    ...params,
  });
}
