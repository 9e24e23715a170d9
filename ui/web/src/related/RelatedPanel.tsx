// The Related panel: the logs, traces, metrics, profiles, alerts and changes around a starting point.

import { BellRing, GitCommitHorizontal } from "lucide-react";
import type { ReactElement } from "react";
import { alertName } from "../api/alerts";
import { changeKey } from "../api/changes";
import { ApiError } from "../api/client";
import {
  commonFields,
  commonService,
  correlateRequest,
  parseEnvironmentChoices,
  selectExamples,
} from "../api/correlate";
import type { Change, CorrelateReport } from "../api/generated";
import { useApiOnce } from "../api/useApi";
import { toChangeMarker } from "../charts/changeMarkers";
import { SegmentedControl } from "../components/inputs";
import { Link } from "../components/Link";
import { QueryResult, RequestMenu } from "../components/Panel";
import { PropertyList } from "../components/PropertyList";
import { Section } from "../components/Section";
import { SidePanel } from "../components/SidePanel";
import { EmptyState } from "../components/status";
import { labelsKey, pluralize } from "../lib/format";
import { formatClock, formatDateTime } from "../lib/time";
import { SilencedBadge } from "../screens/alerts/AlertBadge";
import { investigateAlertHref, investigateServiceHref, serviceHref } from "../state/links";
import { useTimeZone } from "../state/timeRange";
import { type Params, setParams, toSearchParams, useParam } from "../state/url";
import { EnvironmentChoice } from "./EnvironmentChoice";
import { Examples } from "./Examples";
import { NeighborTable } from "./NeighborTable";
import "./related.css";

const DEFAULT_WINDOW = "2m";
const WINDOW_OPTIONS = [DEFAULT_WINDOW, "15m", "1h"].map((value) => ({ value, label: `±${value}` }));

export default function RelatedPanel(): ReactElement {
  const search = new URLSearchParams(useParam("related"));
  const query = useApiOnce<CorrelateReport>(correlateRequest(Object.fromEntries(search)));
  const update = (params: Params): void => setParams({ related: String(toSearchParams(params, search)) });
  const choices = parseEnvironmentChoices(query.error?.message ?? "");
  let content = <QueryResult query={query}>{(report) => <Report report={report} />}</QueryResult>;
  if (choices.length > 0) {
    content = <EnvironmentChoice choices={choices} onChoose={(environment) => update({ environment })} />;
  } else if (query.error instanceof ApiError && query.error.status === 404) {
    content = <EmptyState title="Not found">{query.error.message}</EmptyState>;
  }
  const actions = (
    <>
      <SegmentedControl
        label="Time window"
        options={WINDOW_OPTIONS}
        value={search.get("window") ?? DEFAULT_WINDOW}
        onChange={(window) => update({ window })}
      />
      <RequestMenu query={query} />
    </>
  );
  return (
    <SidePanel label="Related" actions={actions} onClose={() => setParams({ related: undefined })}>
      {content}
    </SidePanel>
  );
}

function Report({ report }: { report: CorrelateReport }): ReactElement {
  const { window, resources, neighbors, alerts, changes } = report;
  const timeZone = useTimeZone();
  const period = `${formatDateTime(window.start * 1000, timeZone)} to ${formatClock(window.end * 1000, timeZone)}`;
  const examples = selectExamples(neighbors);
  return (
    <div className="related-report">
      {resources.length > 0 && <Resource resources={resources} />}
      <Section title="Data" actions={<span className="secondary">{period}</span>}>
        {neighbors.length > 0 ? (
          <NeighborTable neighbors={neighbors} />
        ) : (
          <EmptyState title="No related data">Try a longer time window.</EmptyState>
        )}
      </Section>
      {examples.length > 0 && (
        <Section title="Examples">
          <Examples examples={examples} />
        </Section>
      )}
      {alerts.length > 0 && (
        <Section title="Firing alerts">
          {alerts.map(({ labels, target }) => (
            <div key={labelsKey(labels)} className="row">
              <BellRing className="text-error" />
              <Link className="truncate" href={() => investigateAlertHref(labels)}>
                {alertName(labels)}
              </Link>
              <SilencedBadge labels={labels} />
              <span className="fill truncate secondary">{target}</span>
            </div>
          ))}
        </Section>
      )}
      {changes.length > 0 && (
        <Section title="Changes on the call path">
          {changes.map((change) => (
            <ChangeRow key={changeKey(change)} change={change} />
          ))}
        </Section>
      )}
    </div>
  );
}

function Resource({ resources }: Pick<CorrelateReport, "resources">): ReactElement {
  const service = commonService(resources);
  return (
    <Section
      title={resources.length === 1 ? "Resource" : pluralize(resources.length, "resource")}
      actions={service && <Link href={() => investigateServiceHref(service)}>Investigate</Link>}
    >
      <PropertyList
        properties={Object.entries(commonFields(resources))}
        renderValue={(name, value) =>
          name === "service" && service ? <Link href={() => serviceHref(service)}>{value}</Link> : undefined
        }
      />
    </Section>
  );
}

function ChangeRow({ change }: { change: Change }): ReactElement {
  return (
    <div className="row">
      <GitCommitHorizontal />
      <Link className="truncate" href={() => serviceHref(change)}>
        {toChangeMarker(change).label}
      </Link>
      <span className="fill truncate secondary">{change.description}</span>
      <span className="secondary numeric">{formatClock(change.time * 1000, useTimeZone())}</span>
    </div>
  );
}
