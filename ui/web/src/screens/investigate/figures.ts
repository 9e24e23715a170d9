// Makes the causes of an investigation repeat the figures of the incident that it came from.

import type { Cause, CausesReport, Incident } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { useApi } from "../../api/useApi";
import type { TimeRange } from "../../lib/time";
import { useParam } from "../../state/url";
import { entityKey } from "../entities/entities";
import { toExplanation } from "../incidents/incidents";
import { measuredParams } from "../incidents/investigateLink";

/** Returns the incident from which the investigation was opened, unless the user has chosen another period. */
export function useMeasuredIncident(period: TimeRange): Incident | undefined {
  const id = useParam("incident");
  const window = useParam("window");
  const incident = useApi<Incident>(id ? { path: incidentPath(id) } : undefined).response?.data;

  const measured = incident && measuredParams(incident);
  return measured?.at === period.endMs / 1000 && measured.window === window ? incident : undefined;
}

/** Ranks the cause of `incident` first, with its stored figures, because late data can change those of a new analysis. */
export function withStatedFigures(report: CausesReport, incident: Incident | undefined): CausesReport {
  const { causes } = report;
  const blamed =
    incident && causes.find(({ entity }) => entityKey(entity) === entityKey(incident.cause.entity));
  if (!incident || !blamed) return report;

  const stored: Cause = { ...blamed, ...toExplanation(incident), service: blamed.service };
  return { ...report, causes: [stored, ...causes.filter((cause) => cause !== blamed)] };
}
