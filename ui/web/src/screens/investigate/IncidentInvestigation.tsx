// The investigation of an incident. It analyzes the whole system, so that it also finds other causes.

import { ArrowLeft } from "lucide-react";
import type { ReactElement } from "react";
import type { Cause, Incident } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { incidentHref } from "../../state/links";
import { useTimeRange } from "../../state/timeRange";
import { HarmPanels } from "../incidents/HarmPanels";
import { describeFinding, incidentOnset } from "../incidents/incidents";
import { CausesPanel } from "./CausesPanel";
import { ExamplesPanel } from "./ExamplesPanel";
import { CopySummary } from "./Investigation";
import { useAnalysis } from "./useAnalysis";

export function IncidentInvestigation({ id }: { id: string }): ReactElement {
  // The link has the periods, so the analysis does not wait for the incident.
  const analysis = useAnalysis(undefined, undefined);
  const query = useApi<Incident>({ path: incidentPath(id) });
  const range = useTimeRange();
  const { period, topCause } = analysis;
  const incident = query.response?.data;

  function findOnset({ entity }: Cause): number | undefined {
    const blamed = incident?.cause.entity;
    const isBlamed = entity.kind === blamed?.kind && entity.name === blamed.name;
    return incident && isBlamed ? incidentOnset(incident) : undefined;
  }

  const title = incident ? describeFinding(incident.cause) : "Incident";
  const toolbar = (
    <>
      <span className="fill" />
      <div className="row">
        <Link className="button default" href={() => incidentHref(id)}>
          <ArrowLeft />
          Back to the incident
        </Link>
        <CopySummary title={title} analysis={analysis} />
      </div>
    </>
  );
  return (
    <Screen title={title} className="incident" hasHeading toolbar={toolbar}>
      <CausesPanel analysis={analysis} findOnset={findOnset} />
      <div className="investigate-layout">
        <div className="stack">
          <QueryResult query={query}>{(data) => <HarmPanels incident={data} range={range} />}</QueryResult>
        </div>
        <div className="stack">{topCause?.service && <ExamplesPanel cause={topCause} period={period} />}</div>
      </div>
    </Screen>
  );
}
