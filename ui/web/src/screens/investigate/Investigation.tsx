// The investigation of one alert, one service or the whole system.

import { Network } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { alertName, describeAlert } from "../../api/alerts";
import type { ServiceId } from "../../api/generated";
import { serviceLabels } from "../../api/serviceId";
import { Button, CopyButton } from "../../components/Button";
import { type Fact, FactList } from "../../components/FactList";
import { Panel } from "../../components/Panel";
import { PropertyList } from "../../components/PropertyList";
import { Screen } from "../../components/Screen";
import { Badge } from "../../components/status";
import type { Labels } from "../../lib/format";
import { openRelated } from "../../related/relatedLink";
import { investigateServiceHref, suggestedQueryHref } from "../../state/links";
import { useTenant } from "../../state/session";
import { rangeParams, useTimeRange, useTimeZone } from "../../state/timeRange";
import { currentHref } from "../../state/url";
import { AlertBadge, SilencedBadge } from "../alerts/AlertBadge";
import { ServicesPanel } from "../services/ServicesPanel";
import { CausesPanel } from "./CausesPanel";
import { ChangesPanel } from "./ChangesPanel";
import { ExamplesPanel } from "./ExamplesPanel";
import { causeFact, impactFact, onsetFact, ownerFact, symptomFact } from "./facts";
import { SymptomPanels } from "./SymptomPanels";
import { toMarkdown } from "./summary";
import { type AlertDetails, useAlert } from "./useAlert";
import { type Analysis, useAnalysis } from "./useAnalysis";
import { useOwner } from "./useOwner";
import { type SymptomChart, useSymptoms } from "./useSymptoms";
import "./investigate.css";

const SERVICES_HEIGHT = 520;

/** Exactly one of the two is set. */
interface InvestigationProps {
  labels?: Labels;
  selected?: ServiceId;
}

export function Investigation({ labels, selected }: InvestigationProps): ReactElement {
  const alert = useAlert(labels, useTimeRange());
  const analysis = useAnalysis(alert, selected);
  const { service, period, topCause } = analysis;
  const charts = useSymptoms(alert, service);
  const facts = useFacts(alert, analysis, charts);
  const title = labels ? alertName(labels) : (selected?.service ?? "");
  const origin = selected ? { series: serviceLabels(selected) } : { alert: labels ?? {} };
  // The heading shows the summary.
  const { summary: _summary, ...annotations } = alert?.active?.annotations ?? {};
  const toolbar = (
    <>
      {alert && <AlertStatus alert={alert} />}
      <span className="fill" />
      <div className="row">
        <Button
          icon={Network}
          onPress={() => openRelated({ ...origin, timeMs: (period.startMs + period.endMs) / 2 })}
        >
          Related
        </Button>
        <CopySummary title={title} facts={facts} analysis={analysis} />
      </div>
    </>
  );
  return (
    <Screen title={title} hasHeading toolbar={toolbar}>
      <FactList facts={facts} />
      <div className="investigate-layout">
        <div className="stack">
          <CausesPanel analysis={analysis} />
          <SymptomPanels charts={charts} alert={alert} analysis={analysis} />
        </div>
        <div className="stack">
          {service && <ChangesPanel analysis={analysis} />}
          {topCause?.service && <ExamplesPanel cause={topCause} period={period} />}
        </div>
      </div>
      {alert && (
        <Panel title="Annotations and labels">
          <PropertyList properties={Object.entries({ ...annotations, ...alert.labels })} />
        </Panel>
      )}
    </Screen>
  );
}

/** Analyzes all entry points, and lists the services to which the analysis can be narrowed. */
export function SystemInvestigation({ notice }: { notice?: ReactNode }): ReactElement {
  const analysis = useAnalysis(undefined, undefined);
  const title = "All services";
  const toolbar = (
    <>
      <span className="fill" />
      <CopySummary title={title} analysis={analysis} />
    </>
  );
  return (
    <Screen title={title} hasHeading toolbar={toolbar}>
      {notice}
      <CausesPanel analysis={analysis} />
      <ServicesPanel
        title="Investigate one service"
        toHref={investigateServiceHref}
        maxHeight={SERVICES_HEIGHT}
      />
    </Screen>
  );
}

function useFacts(
  alert: AlertDetails | undefined,
  analysis: Analysis,
  charts: readonly SymptomChart[],
): Fact[] {
  const [range, timeZone] = [useTimeRange(), useTimeZone()];
  const { service, period } = analysis;
  const { owner, runbook, query } = useOwner(service, period.endMs);
  // A resolved alert has no annotations, but those of its rule are usable unless they are templates.
  const annotation = (name: string): string | undefined =>
    [alert?.active?.annotations[name], alert?.rule?.annotations?.[name], alert?.labels[name]].find(
      (text) => text && !text.includes("{{"),
    );
  const ownership = {
    owner: annotation("owner") ?? owner ?? annotation("team"),
    runbook: annotation("runbook_url") ?? annotation("runbook") ?? runbook,
    query,
  };
  const isActive = alert?.episode !== undefined && alert.episode.endMs === undefined;
  return [
    ...charts.map((chart) => symptomFact(chart, period, isActive, timeZone)),
    ...(alert ? [onsetFact(alert, range.endMs, timeZone)] : []),
    causeFact(analysis, timeZone),
    impactFact(analysis, timeZone),
    ownerFact(ownership, service?.service),
  ];
}

function AlertStatus({ alert }: { alert: AlertDetails }): ReactElement {
  const { labels, active, rule, episode, queries } = alert;
  // An alert that another system evaluates may be firing, although the ruler does not list it.
  const isStateKnown = queries[0]?.response && (active || rule || episode);
  return (
    <>
      {isStateKnown && <AlertBadge state={active?.state ?? "resolved"} />}
      <SilencedBadge labels={labels} />
      {labels.severity && <Badge>{labels.severity}</Badge>}
      {active && (
        <span className="investigate-summary truncate" title={describeAlert(active)}>
          {describeAlert(active)}
        </span>
      )}
    </>
  );
}

export function CopySummary(props: {
  title: string;
  /** Defaults to the likely cause and its onset. */
  facts?: readonly Fact[];
  analysis: Analysis;
}): ReactElement {
  const { title, facts, analysis } = props;
  const [range, timeZone, tenant] = [useTimeRange(), useTimeZone(), useTenant()];
  function toAbsoluteUrl(href: string): string {
    const url = new URL(href, location.href);
    url.searchParams.set("tenant", tenant);
    return url.href;
  }
  const getText = (): string =>
    toMarkdown({
      title,
      url: toAbsoluteUrl(
        currentHref({ ...rangeParams(range), at: analysis.period.endMs / 1000, related: undefined }),
      ),
      facts: [...(facts ?? [causeFact(analysis, timeZone)]), { label: "Time zone", value: timeZone }],
      report: analysis.causes.response?.data,
      warnings: analysis.causes.response?.warnings ?? [],
      queryUrl: (query) => toAbsoluteUrl(suggestedQueryHref(query)),
    });
  return <CopyButton label="Copy summary" getText={getText} />;
}
