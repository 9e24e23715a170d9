// A compact list of the firing alerts, grouped by incident.

import { BellRing, CircleCheck } from "lucide-react";
import type { ReactElement } from "react";
import { alertName, describeAlert, groupByIncident, type Incident } from "../../api/alerts";
import { useAlerts } from "../../api/useAlerts";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, ServiceName } from "../../components/status";
import { labelsKey, pluralize } from "../../lib/format";
import { formatElapsed } from "../../lib/time";
import { investigateAlertHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useRefreshTimeMs } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import "./IncidentsPanel.css";

const MAX_INCIDENTS = 4;
const MAX_ALERTS_PER_INCIDENT = 3;

export function IncidentsPanel(): ReactElement {
  const query = useAlerts();
  const incidents = groupByIncident(query.response?.data.alerts ?? [], useEnvironment());
  const alertCount = incidents.reduce((sum, { alerts }) => sum + alerts.length, 0);
  const omitted = incidents.length - MAX_INCIDENTS;
  return (
    <QueryPanel
      title="Firing alerts"
      note={
        alertCount > 0 && `${pluralize(alertCount, "alert")} in ${pluralize(incidents.length, "incident")}`
      }
      actions={<Link href={() => screenHref("alerts")}>All alerts</Link>}
      query={query}
      skeletonHeight={88}
      isFlush
    >
      {() => (
        <>
          {alertCount === 0 && <EmptyState icon={CircleCheck} title="No alerts are firing" />}
          {incidents.slice(0, MAX_INCIDENTS).map((incident) => (
            <IncidentAlerts key={incident.id} incident={incident} />
          ))}
          {omitted > 0 && (
            <Link className="incident-row list-row" href={() => screenHref("alerts", { state: "firing" })}>
              {pluralize(omitted, "more incident")}
            </Link>
          )}
        </>
      )}
    </QueryPanel>
  );
}

function IncidentAlerts({ incident: { id, cause, alerts } }: { incident: Incident }): ReactElement {
  const nowMs = useRefreshTimeMs();
  const omitted = alerts.length - MAX_ALERTS_PER_INCIDENT;
  return (
    <div className="incident">
      {cause && (
        <h3 className="incident-row list-row">
          <span className="secondary">Likely cause</span>
          <ServiceName name={cause.service} />
        </h3>
      )}
      {!cause && alerts.some(({ incident }) => incident?.analyzing) && (
        <p className="incident-row list-row secondary" aria-busy>
          Looking for the cause…
        </p>
      )}
      {alerts.slice(0, MAX_ALERTS_PER_INCIDENT).map((alert) => (
        <Link
          key={labelsKey(alert.labels)}
          className="incident-row list-row"
          href={() => investigateAlertHref(alert.labels)}
        >
          <BellRing className="text-error" />
          <span className="truncate">{alertName(alert.labels)}</span>
          <span className="fill truncate secondary">{describeAlert(alert)}</span>
          <span className="secondary numeric">{formatElapsed(nowMs - Date.parse(alert.activeAt))}</span>
        </Link>
      ))}
      {omitted > 0 && (
        <Link
          className="incident-row list-row"
          href={() => screenHref("alerts", { state: "firing", filter: id })}
        >
          {pluralize(omitted, "more alert")}
        </Link>
      )}
    </div>
  );
}
