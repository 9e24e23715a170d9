// One incident: its cause with the evidence, related findings, alerts and changes, and the timeline.

import { BellRing, Flame } from "lucide-react";
import type { ReactElement } from "react";
import { alertName, describeAlert } from "../../api/alerts";
import { changeKey } from "../../api/changes";
import type { CauseEvidence, Incident } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { useLiveApi } from "../../api/useApi";
import { EntityLink } from "../../components/EntityLink";
import { FactList } from "../../components/FactList";
import { FindingList, SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { capitalize, type Labels, labelsKey } from "../../lib/format";
import { formatDateTime, type TimeRange } from "../../lib/time";
import { investigateAlertHref, suggestedQueryHref } from "../../state/links";
import { rangeParams, useRefreshTimeMs, useTimeZone } from "../../state/timeRange";
import { useParam } from "../../state/url";
import { SilencedBadge } from "../alerts/AlertBadge";
import { ENTITY_LABELS } from "../investigate/analysis";
import { CauseDetails, EvidenceList } from "../investigate/CauseItem";
import { ChangeItem } from "../investigate/ChangesPanel";
import { TimeAxis } from "../investigate/EvidenceRow";
import { PermissionNotice } from "../on-call/responder";
import { AddNoteButton, IncidentActions } from "./IncidentActions";
import { StateBadge } from "./IncidentRows";
import { describeFinding, incidentFacts, incidentRange, toExplanation } from "./incidents";
import "../investigate/investigate.css";
import "./incidents.css";

const MAX_ENDPOINTS = 10;
const MAX_CHANGES = 5;

export default function IncidentScreen(): ReactElement {
  const id = useParam("id");
  // The key discards the previous incident, so that no action applies to it.
  return <IncidentLoader key={id} id={id} />;
}

function IncidentLoader({ id }: { id: string }): ReactElement {
  const query = useLiveApi<Incident>(id ? { path: incidentPath(id) } : undefined);
  const incident = query.response?.data;
  const toolbar = incident && (
    <>
      <SeverityBadge severity={incident.severity} />
      <StateBadge incident={incident} />
      <span className="fill" />
      <IncidentActions incident={incident} />
    </>
  );
  return (
    <Screen title={incident ? describeFinding(incident.cause) : "Incident"} hasHeading toolbar={toolbar}>
      {!id && <Notice tone="error">This link has no incident ID.</Notice>}
      <QueryResult query={query}>{(data) => <IncidentDetails incident={data} />}</QueryResult>
    </Screen>
  );
}

function IncidentDetails({ incident }: { incident: Incident }): ReactElement {
  const { related, alerts, changes, cause, expected_until } = incident;
  const nowMs = useRefreshTimeMs();
  const timeZone = useTimeZone();
  const range = incidentRange(incident, nowMs);
  const changeNote = changes.length > MAX_CHANGES && `Newest ${MAX_CHANGES} of ${changes.length}`;
  const suspectKey = cause.change && changeKey(cause.change);

  return (
    <div className="stack">
      <PermissionNotice actions="Notes and marks" />
      {expected_until !== undefined && (
        <Notice>
          Marked as expected. Until {formatDateTime(expected_until * 1000, timeZone)}, this problem opens no
          incident unless its harm doubles.
        </Notice>
      )}
      <FactList facts={incidentFacts(incident, nowMs, timeZone)} />
      <div className="investigate-layout incident-layout">
        <div className="stack">
          <CausePanel incident={incident} range={range} />
          {related.length > 0 && (
            <Panel title="Related findings" isFlush>
              <FindingList findings={related} />
            </Panel>
          )}
          <TimelinePanel incident={incident} />
        </div>
        <div className="stack">
          {changes.length > 0 && (
            <Panel title="Changes" note={changeNote} isFlush>
              <ul className="investigate-changes">
                {changes.slice(0, MAX_CHANGES).map((change) => (
                  <ChangeItem
                    key={changeKey(change)}
                    change={change}
                    isSuspected={changeKey(change) === suspectKey}
                  />
                ))}
              </ul>
            </Panel>
          )}
          {alerts.length > 0 && <AlertsPanel incident={incident} range={range} />}
          {incident.profiles && <ProfilesPanel profiles={incident.profiles} />}
        </div>
      </div>
    </div>
  );
}

function CausePanel({ incident, range }: { incident: Incident; range: TimeRange }): ReactElement {
  const { entity } = incident.cause;
  const cause = toExplanation(incident);
  const note = (
    <>
      {ENTITY_LABELS[entity.kind]} <EntityLink entity={entity} />
    </>
  );
  return (
    <Panel title="Cause" note={note} className="incident-cause" isFlush>
      <div className="investigate-cause">
        <CauseDetails cause={cause} maxEndpoints={MAX_ENDPOINTS} />
        <EvidenceList cause={cause} range={range} baseline={incident.baseline} />
      </div>
      {cause.evidence.length > 0 && <TimeAxis range={range} hasMarker />}
    </Panel>
  );
}

/** Omits the namespace and the environment, which would hide the labels that distinguish the alerts. */
function describeLabels(labels: Labels): string {
  const { service_namespace: _namespace, deployment_environment_name: _environment, ...others } = labels;
  return describeAlert({ labels: others, annotations: {} });
}

function AlertsPanel({ incident, range }: { incident: Incident; range: TimeRange }): ReactElement {
  return (
    <Panel title="Alerts" isFlush>
      <div className="link-list">
        {incident.alerts.map(({ labels }) => (
          <Link
            key={labelsKey(labels)}
            className="list-row"
            href={() => investigateAlertHref(labels, rangeParams(range))}
          >
            <BellRing />
            <span className="truncate">{alertName(labels)}</span>
            <SilencedBadge labels={labels} />
            <span className="fill truncate secondary">{describeLabels(labels)}</span>
          </Link>
        ))}
      </div>
    </Panel>
  );
}

function ProfilesPanel({ profiles }: { profiles: CauseEvidence[] }): ReactElement {
  return (
    <Panel title="Profiles" isFlush>
      <div className="link-list">
        {profiles.map((profile) => (
          <Link key={profile.query} className="list-row" href={() => suggestedQueryHref(profile)}>
            <Flame />
            <span className="truncate">{profile.description}</span>
          </Link>
        ))}
      </div>
    </Panel>
  );
}

function TimelinePanel({ incident }: { incident: Incident }): ReactElement {
  const timeZone = useTimeZone();
  return (
    <Panel title="Timeline" note="Oldest first" actions={<AddNoteButton incident={incident} />} isFlush>
      <ol className="incident-timeline">
        {incident.timeline.map(({ time, kind, text, author }, index) => (
          <li key={index}>
            <p className="secondary">
              {[formatDateTime(time * 1000, timeZone), capitalize(kind.replaceAll("_", " ")), author]
                .filter(Boolean)
                .join(" · ")}
            </p>
            <p>{text}</p>
          </li>
        ))}
      </ol>
    </Panel>
  );
}
