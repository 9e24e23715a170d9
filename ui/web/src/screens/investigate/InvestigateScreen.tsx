// Selects the subject of an investigation: an alert, a service, an incident, or else the whole system.

import { type ReactElement, useMemo } from "react";
import { Notice } from "../../components/status";
import type { Labels } from "../../lib/format";
import { useEnvironment } from "../../state/session";
import { useParam } from "../../state/url";
import { IncidentInvestigation } from "./IncidentInvestigation";
import { Investigation, SystemInvestigation } from "./Investigation";

function parseLabels(json: string): Labels | undefined {
  try {
    const labels = JSON.parse(json);
    const isValid = labels.alertname && Object.values(labels).every((value) => typeof value === "string");
    return isValid ? labels : undefined;
  } catch {
    return undefined;
  }
}

export default function InvestigateScreen(): ReactElement {
  const [alert, service, namespace] = [useParam("alert"), useParam("service"), useParam("namespace")];
  const incident = useParam("incident");
  const environment = useEnvironment();
  const labels = useMemo(() => parseLabels(alert), [alert]);
  // The key discards the results of the previous subject.
  const key = JSON.stringify([alert, service, namespace, incident, environment]);
  if (labels) return <Investigation key={key} labels={labels} />;
  if (service) return <Investigation key={key} selected={{ service, namespace, environment }} />;
  if (incident) return <IncidentInvestigation key={key} id={incident} />;
  const notice = alert && (
    <Notice tone="error">The alert in this link is not a JSON object of labels with an alertname.</Notice>
  );
  return <SystemInvestigation key={key} notice={notice} />;
}
