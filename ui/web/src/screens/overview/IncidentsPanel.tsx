// The headline of the overview: the open incidents, and any ingestion outage that has no incident.

import { CircleCheck, CircleDashed, TriangleAlert } from "lucide-react";
import type { ReactElement } from "react";
import type { InspectionReport } from "../../api/generated";
import { useIncidents } from "../../api/incidents";
import type { ApiQuery } from "../../api/useApi";
import { FindingList } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { Panel, QueryResult, RequestMenu } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import { formatCount, pluralize } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { toTimeParam, useTimeZone } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { IncidentRows } from "../incidents/IncidentRows";
import { isConclusive, isOutage } from "./layers";

const MAX_INCIDENTS = 5;

export function IncidentsPanel({ inspection }: { inspection: ApiQuery<InspectionReport> }): ReactElement {
  const query = useIncidents({ status: "open" });
  const incidents = query.response?.data.incidents ?? [];
  const shown = incidents.slice(0, MAX_INCIDENTS);
  const hasOutageIncident = shown.some(({ cause }) => isOutage(cause));
  const outages = hasOutageIncident ? [] : (inspection.response?.data.findings.filter(isOutage) ?? []);

  return (
    <Panel
      title="Open incidents"
      note={incidents.length > shown.length && `${shown.length} of ${formatCount(incidents.length)}`}
      actions={
        <>
          <Link href={() => screenHref("incidents")}>All incidents</Link>
          <RequestMenu query={query} />
        </>
      }
      isFlush
    >
      {outages.length > 0 && <FindingList findings={outages} />}
      <QueryResult query={query} supportingQueries={[inspection]} skeletonHeight={88}>
        {(list) => (
          <>
            <IncidentRows {...list} incidents={shown} />
            {incidents.length + outages.length === 0 && <NoIncidents inspection={inspection} />}
          </>
        )}
      </QueryResult>
    </Panel>
  );
}

/** Shows a check mark only if an inspection has checked data and found no problem. */
function NoIncidents({ inspection }: { inspection: ApiQuery<InspectionReport> }): ReactElement {
  const timeZone = useTimeZone();
  const title = "No open incidents";
  const report = inspection.response?.data;
  if (!report) {
    return (
      <div aria-busy={inspection.isLoading}>
        <EmptyState icon={CircleDashed} title={title}>
          {inspection.error ? "The inspection failed." : "Inspecting…"}
        </EmptyState>
      </div>
    );
  }

  const timeMs = report.window.end * 1000;
  const time = formatDateTime(timeMs, timeZone);
  if (report.checked.length === 0)
    return <EmptyState icon={CircleDashed} title={`No data to inspect at ${time}`} />;

  const problems = report.findings.filter(({ severity }) => severity !== "info");
  const link = (
    <Link href={() => screenHref("incidents", { time: toTimeParam(timeMs) })}>inspection at {time}</Link>
  );
  if (problems.length > 0) {
    return (
      <EmptyState
        icon={TriangleAlert}
        title={`${pluralize(problems.length, "finding")} without an open incident`}
      >
        Not every finding opens an incident. See the {link}.
      </EmptyState>
    );
  }

  return (
    <EmptyState icon={isConclusive(inspection.response) ? CircleCheck : CircleDashed} title={title}>
      The {link} found no problems.
    </EmptyState>
  );
}
