// A compact list of the firing alerts.

import { BellRing } from "lucide-react";
import type { ReactNode } from "react";
import { alertName, describeAlert, groupByIncident } from "../../api/alerts";
import { useAlerts } from "../../api/useAlerts";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { formatCount, labelsKey } from "../../lib/format";
import { formatElapsed } from "../../lib/time";
import { investigateAlertHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useRefreshTimeMs } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { SilencedBadge } from "../alerts/AlertBadge";

const MAX_ALERTS = 6;

/** Renders nothing if no alert is firing, because that does not show that the system is healthy. */
export function AlertsPanel(): ReactNode {
  const query = useAlerts();
  const nowMs = useRefreshTimeMs();
  const groups = groupByIncident(query.response?.data.alerts ?? [], useEnvironment());
  const alerts = groups.flatMap((group) => group.alerts);
  if (alerts.length === 0 && !query.error && !query.response?.warnings.length) return null;

  return (
    <QueryPanel
      title="Firing alerts"
      note={alerts.length > MAX_ALERTS && `${MAX_ALERTS} of ${formatCount(alerts.length)}`}
      actions={<Link href={() => screenHref("alerts")}>All alerts</Link>}
      query={query}
      isFlush
    >
      {() => (
        <div className="link-list">
          {alerts.slice(0, MAX_ALERTS).map((alert) => (
            <Link
              key={labelsKey(alert.labels)}
              className="list-row"
              href={() => investigateAlertHref(alert.labels)}
            >
              <BellRing className="text-error" />
              <span className="truncate">{alertName(alert.labels)}</span>
              <SilencedBadge labels={alert.labels} />
              <span className="fill truncate secondary">{describeAlert(alert)}</span>
              <span className="secondary numeric">{formatElapsed(nowMs - Date.parse(alert.activeAt))}</span>
            </Link>
          ))}
        </div>
      )}
    </QueryPanel>
  );
}
