// A tour of the demo's incident, from its summary to the deployment.

import { Check, X } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { isDeployment, useChanges } from "../../api/changes";
import { correlateRequest, serviceOriginParams } from "../../api/correlate";
import type { CorrelateReport } from "../../api/generated";
import { useIncidents } from "../../api/incidents";
import { useApiOnce } from "../../api/useApi";
import { IconButton } from "../../components/Button";
import { Link } from "../../components/Link";
import { Panel } from "../../components/Panel";
import { createPersistentStore, useStore } from "../../lib/store";
import { addLogFilter } from "../../query/filters";
import { incidentHref, serviceHref, traceHref } from "../../state/links";
import { useTimeRange } from "../../state/timeRange";
import { screenHref } from "../../state/url";

const isDismissed = createPersistentStore("localStorage", "tricord.tour.dismissed");
/** The digits of the steps that the user has opened. */
const visitedSteps = createPersistentStore("sessionStorage", "tricord.tour.visited");

interface TourStep {
  title: string;
  hint: string;
  href(): string;
}

/** Returns steps that follow the current incident. Without one, they lead to the newest deployment. */
function useTourSteps(): { steps: TourStep[]; isLoading: boolean } {
  const incidents = useIncidents({ status: "open" }).response?.data.incidents;
  const deployments = useChanges(useTimeRange()).response?.data.changes.filter(isDeployment);
  const incident = incidents?.[0];
  const blamed =
    incident &&
    [...(incident.cause.path ?? []), incident.cause.entity].findLast(({ kind }) => kind === "service");
  const suspect = incidents && (blamed ? { ...blamed, service: blamed.name } : deployments?.[0]);
  const deployment = deployments?.find(({ service }) => service === suspect?.service) ?? deployments?.[0];
  const { response, isLoading } = useApiOnce<CorrelateReport>(
    suspect && correlateRequest({ ...serviceOriginParams(suspect), signals: "logs,traces", limit: 1 }),
  );
  const own = response?.data.neighbors.filter(({ relation }) => relation === "service") ?? [];
  const span = own.flatMap(({ examples = [] }) => examples).find((example) => "span_id" in example);
  const logs = own.find(({ signal }) => signal === "logs");
  const errorFilter = {
    name: "detected_level",
    value: "error",
    isExcluded: false,
    source: "metadata",
  } as const;
  const steps = [
    {
      title: "Open the incident",
      hint: "Found without a rule",
      href: () => (incident ? incidentHref(incident.id) : screenHref("incidents")),
    },
    { title: "Investigate", hint: "Ranked causes, with evidence", href: () => screenHref("investigate") },
    {
      title: "Open a trace",
      hint: "Where a request went wrong",
      href: () => (span ? traceHref(span.trace_id, span.span_id) : screenHref("traces")),
    },
    {
      title: "Read the log lines",
      hint: "What the service reported",
      href: () =>
        screenHref("logs", { q: logs?.errors ? addLogFilter(logs.query, errorFilter) : logs?.query }),
    },
    {
      title: "Check the change",
      hint: "The deployment and its verdict",
      href: () =>
        deployment ? serviceHref(deployment, { version: deployment.version }) : screenHref("services"),
    },
  ];
  return { steps, isLoading };
}

export default function DemoChecklist(): ReactNode {
  return !useStore(isDismissed) && <TourPanel />;
}

function TourPanel(): ReactElement {
  const visited = useStore(visitedSteps);
  const { steps, isLoading } = useTourSteps();
  return (
    <Panel
      title="Tour of the demo"
      note="A simulated shop sends this data"
      actions={<IconButton icon={X} label="Dismiss the tour" onPress={() => isDismissed.set("true")} />}
    >
      <ol className="overview-tour" aria-busy={isLoading}>
        {steps.map(({ title, hint, href }, index) => {
          const isDone = visited.includes(String(index));
          return (
            <li key={title}>
              <Link href={href} onClick={() => isDone || visitedSteps.set(`${visited}${index}`)}>
                <span className={`overview-tour-mark tone-${isDone ? "ok" : "accent"}`}>
                  {isDone ? <Check role="img" aria-label="Done" /> : index + 1}
                </span>
                <span className="truncate">{title}</span>
                <span className="secondary truncate">{hint}</span>
              </Link>
            </li>
          );
        })}
      </ol>
    </Panel>
  );
}
