// A list of incidents, each with a link to its screen.

import { UserRound } from "lucide-react";
import type { ReactElement } from "react";
import type { Incident, IncidentList } from "../../api/generated";
import { Age } from "../../components/Age";
import { SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { Badge, Notice, type Tone } from "../../components/status";
import { capitalize } from "../../lib/format";
import { incidentHref } from "../../state/links";
import { splitSummary } from "../investigate/analysis";
import { describeFinding, type IncidentState, incidentOnset, incidentState } from "./incidents";

const STATE_TONES: Record<IncidentState, Tone> = {
  open: "error",
  reopened: "error",
  acknowledged: "accent",
  recovering: "ok",
  resolved: "neutral",
  expected: "neutral",
};

export function StateBadge({ incident }: { incident: Incident }): ReactElement {
  const state = incidentState(incident);
  return <Badge tone={STATE_TONES[state]}>{capitalize(state)}</Badge>;
}

export function IncidentRows({ incidents, inspection_enabled }: IncidentList): ReactElement {
  return (
    <>
      {!inspection_enabled && (
        <Notice>Continuous inspection is disabled, so no new incidents are opened.</Notice>
      )}
      <ul className="finding-list">
        {incidents.map((incident) => (
          <li key={incident.id}>
            <SeverityBadge severity={incident.severity} />
            <div className="section">
              <div className="row wrap">
                <h3>
                  <Link href={() => incidentHref(incident.id)}>{describeFinding(incident.cause)}</Link>
                </h3>
                <StateBadge incident={incident} />
                {incident.assignee && <Badge icon={UserRound}>{incident.assignee}</Badge>}
                <span className="fill" />
                <Age time={incidentOnset(incident)} />
              </div>
              <p>{splitSummary(incident.cause.summary).harm}</p>
            </div>
          </li>
        ))}
      </ul>
    </>
  );
}
