// One incident: its harm, its cause, its pages, alerts and changes, and the timeline.

import { BellRing, Flame } from "lucide-react";
import type { ReactElement } from "react";
import { alertName, describeAlert, severityRank } from "../../api/alerts";
import { changeKey } from "../../api/changes";
import type { CauseEvidence, Incident, OnCallPage, PageList } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { useHasNotifications } from "../../api/onCall";
import { useLiveApi } from "../../api/useApi";
import { EntityLink } from "../../components/EntityLink";
import { FactList } from "../../components/FactList";
import { EvidenceLink, FindingList, SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { capitalize, type Labels, labelsKey, pluralize } from "../../lib/format";
import { lazyComponent } from "../../lib/lazyComponent";
import { formatDateTime, type TimeRange } from "../../lib/time";
import { investigateAlertHref, suggestedQueryHref } from "../../state/links";
import { rangeParams, useRefreshTimeMs, useTimeZone } from "../../state/timeRange";
import { currentHref, useParam } from "../../state/url";
import { SilencedBadge } from "../alerts/AlertBadge";
import { ENTITY_LABELS, observedEvidence } from "../investigate/analysis";
import { CauseDetails, EvidenceList } from "../investigate/CauseItem";
import { ChangeItem } from "../investigate/ChangesPanel";
import { TimeAxis } from "../investigate/EvidenceRow";
import { ItemList } from "../on-call/display";
import { PageLink, PageSummary } from "../on-call/PageSummary";
import { selectIncidentPages } from "../on-call/pages";
import { PermissionNotice } from "../on-call/responder";
import { HarmPanels } from "./HarmPanels";
import { IncidentActions } from "./IncidentActions";
import { StateBadge } from "./IncidentRows";
import { pagesRequest } from "./incidentPages";
import { describeFinding, incidentFacts, incidentRange, toExplanation } from "./incidents";
import { measuredParams } from "./investigateLink";
import { TimelinePanel } from "./TimelinePanel";
import "../investigate/investigate.css";
import "./incidents.css";

const MAX_ENDPOINTS = 5;
const MAX_CHANGES = 5;
const MAX_PAGES = 5;

const ActionHost = lazyComponent(async () => ({
  default: (await import("../on-call/ActionHost")).ActionHost,
}));
const PageDetails = lazyComponent(async () => ({
  default: (await import("../on-call/PageDetails")).PageDetails,
}));

export default function IncidentScreen(): ReactElement {
  const id = useParam("id");
  // The key discards the previous incident, so that no action applies to it.
  return <IncidentLoader key={id} id={id} />;
}

function IncidentLoader({ id }: { id: string }): ReactElement {
  const query = useLiveApi<Incident>(id ? { path: incidentPath(id) } : undefined);
  const incident = query.response?.data;
  const hasNotifications = useHasNotifications();
  const pagesQuery = useLiveApi<PageList>(incident && hasNotifications ? pagesRequest(incident) : undefined);
  const pages = incident ? selectIncidentPages(incident, pagesQuery.response?.data.pages ?? []) : [];
  const pageId = useParam("page");

  const toolbar = incident && (
    <>
      <SeverityBadge severity={incident.severity} />
      <StateBadge incident={incident} />
      <span className="fill" />
      <IncidentActions incident={incident} pages={pages} />
    </>
  );
  const title = incident ? describeFinding(incident.cause) : "Incident";
  return (
    <Screen title={title} className="incident" hasHeading toolbar={toolbar}>
      {!id && <Notice tone="error">This link has no incident ID.</Notice>}
      <QueryResult query={query} supportingQueries={[pagesQuery]}>
        {(data) => <IncidentDetails incident={data} pages={pages} />}
      </QueryResult>
      {pageId && <PageDetails key={pageId} id={pageId} />}
      {incident && <ActionHost />}
    </Screen>
  );
}

function IncidentDetails({
  incident,
  pages,
}: {
  incident: Incident;
  pages: readonly OnCallPage[];
}): ReactElement {
  const { alerts, changes, cause, expected_until } = incident;
  const nowMs = useRefreshTimeMs();
  const timeZone = useTimeZone();
  const range = incidentRange(incident, nowMs);
  const changeNote =
    changes.length > MAX_CHANGES ? `Newest ${MAX_CHANGES} of ${changes.length}` : "From 1 h before the onset";
  const nextStep = incident.status === "open" && toExplanation(incident).next_step;
  const suspectKey = cause.change && changeKey(cause.change);

  return (
    <div className="stack">
      <PermissionNotice actions="Changes to an incident" />
      {expected_until !== undefined && (
        <Notice>
          Marked as expected. Until {formatDateTime(expected_until * 1000, timeZone)}, this problem opens no
          incident unless its harm doubles.
        </Notice>
      )}
      {nextStep && (
        <p className="incident-next-step">
          <span className="secondary">Next step:</span> <strong>{capitalize(nextStep)}</strong>
        </p>
      )}
      <FactList facts={incidentFacts(incident, pages, nowMs, timeZone)} />
      <div className="investigate-layout incident-layout">
        <div className="stack">
          <HarmPanels incident={incident} range={range} />
          <CausePanel incident={incident} range={range} />
          <TimelinePanel incident={incident} />
        </div>
        <div className="stack">
          {pages.length > 0 && <PagesPanel pages={pages} />}
          {alerts.length > 0 && <AlertsPanel incident={incident} range={range} />}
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
          {incident.profiles && <ProfilesPanel profiles={incident.profiles} />}
        </div>
      </div>
    </div>
  );
}

/** The evidence and the related findings mostly repeat the cause, so they appear only on request. */
function CausePanel({ incident, range }: { incident: Incident; range: TimeRange }): ReactElement {
  const { related, baseline, snapshot } = incident;
  const { entity } = incident.cause;
  const cause = toExplanation(incident);
  const showsEvidence = useParam("evidence") === "all";
  const evidence = observedEvidence(cause);
  const linked = evidence.filter(
    (item) => item === evidence.find(({ language, query }) => query && language === item.language),
  );

  const blamed = entity.kind !== "pipeline" && (
    <span className="incident-entity secondary truncate">
      {ENTITY_LABELS[entity.kind]} <EntityLink entity={entity} />
    </span>
  );
  return (
    <Panel title="Cause" actions={blamed} className="incident-cause investigate-causes" isFlush>
      <div className="investigate-cause">
        <CauseDetails cause={cause} maxEndpoints={MAX_ENDPOINTS} hasNextStep={incident.status !== "open"} />
        <div className="incident-links row wrap">
          <Link href={() => currentHref({ evidence: showsEvidence ? undefined : "all" })}>
            {showsEvidence ? "Hide" : "Show"} evidence
            {related.length > 0 && ` and ${pluralize(related.length, "related finding")}`}
          </Link>
          {!showsEvidence && linked.map((item) => <EvidenceLink key={item.language} evidence={item} />)}
        </div>
        {showsEvidence && snapshot && (
          <p className="secondary">The snapshot {snapshot} preserves this data.</p>
        )}
        {showsEvidence && <EvidenceList cause={cause} range={range} baseline={baseline} />}
      </div>
      {showsEvidence && evidence.length > 0 && <TimeAxis range={range} hasMarker />}
      {showsEvidence && related.length > 0 && <FindingList findings={related} />}
    </Panel>
  );
}

function PagesPanel({ pages }: { pages: readonly OnCallPage[] }): ReactElement {
  return (
    <Panel title="Pages" className="on-call" isFlush>
      <ItemList items={pages} itemKey={({ id }) => id} initialCount={MAX_PAGES}>
        {(page) => <PageSummary page={page} title={<PageLink page={page} />} />}
      </ItemList>
    </Panel>
  );
}

/** Omits the namespace and the environment, which would hide the labels that distinguish the alerts. */
function describeLabels(labels: Labels): string {
  const { service_namespace: _namespace, deployment_environment_name: _environment, ...others } = labels;
  return describeAlert({ labels: others, annotations: {} });
}

function AlertsPanel({ incident, range }: { incident: Incident; range: TimeRange }): ReactElement {
  const alerts = incident.alerts.toSorted(
    (a, b) => severityRank(a.labels.severity) - severityRank(b.labels.severity),
  );
  return (
    <Panel title="Alerts" isFlush>
      <div className="link-list">
        {alerts.map(({ labels }) => (
          <Link
            key={labelsKey(labels)}
            className="list-row"
            href={() =>
              investigateAlertHref(labels, {
                ...rangeParams(range),
                ...measuredParams(incident),
                incident: incident.id,
              })
            }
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
