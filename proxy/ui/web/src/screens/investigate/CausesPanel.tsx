// The ranked causes with their evidence.

import { RefreshCw } from "lucide-react";
import type { ReactElement } from "react";
import { parseEnvironmentChoices } from "../../api/correlate";
import type { Cause, CausesReport, SampledPeriod } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import { IconButton } from "../../components/Button";
import { Select } from "../../components/inputs";
import { ExternalLink, Link } from "../../components/Link";
import { Panel, QueryPanel, QueryResult } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { serviceColor } from "../../lib/colors";
import { formatNumber, pluralize } from "../../lib/format";
import { EnvironmentChoice } from "../../related/EnvironmentChoice";
import { serviceHref } from "../../state/links";
import { refresh, useTimeRange, useTimeZone } from "../../state/timeRange";
import { currentHref, screenHref, setParams, useChoiceParam, useParam } from "../../state/url";
import { describeCause, describeEvidence, observedEvidence } from "./analysis";
import { EvidenceRow, TimeAxis } from "./EvidenceRow";
import { formatPeriod } from "./facts";
import { type Analysis, WINDOWS } from "./useAnalysis";
import { useOwner } from "./useOwner";

const TITLE = "Likely causes";
const SKELETON_HEIGHT = 160;
const WINDOW_OPTIONS = WINDOWS.map((value) => ({ value, label: value.replace("m", " min") })).sort(
  (a, b) => Number.parseInt(a.value, 10) - Number.parseInt(b.value, 10),
);

export function CausesPanel({ analysis, onsetMs }: { analysis: Analysis; onsetMs?: number }): ReactElement {
  const { service, causes, scope, period } = analysis;
  const timeZone = useTimeZone();
  if (!service) return <UnknownService scope={scope} />;
  const report = causes.response?.data;
  const describe = ({ start, end, traces }: SampledPeriod): string =>
    `${formatPeriod({ startMs: start * 1000, endMs: end * 1000 }, timeZone)} (${pluralize(traces, "trace")})`;
  return (
    <QueryPanel
      title={TITLE}
      className="investigate-causes"
      note={report && `${describe(report.window)}, compared with ${describe(report.baseline)}`}
      actions={<PeriodControls />}
      query={causes}
      supportingQueries={[scope]}
      skeletonHeight={SKELETON_HEIGHT}
      isFlush
    >
      {(data) =>
        data.causes.length === 0 ? (
          <EmptyState title="Not enough evidence">{explainInconclusive(data, service.service)}</EmptyState>
        ) : (
          <>
            <ol>
              {data.causes.map((cause, index) => (
                <CauseItem
                  key={serviceKey(cause)}
                  cause={cause}
                  rank={index + 1}
                  baseline={data.baseline}
                  timeMs={period.endMs}
                  markerMs={onsetMs ?? period.startMs}
                />
              ))}
            </ol>
            <TimeAxis
              markerLabel={onsetMs === undefined ? "start of the analyzed period" : "onset of the alert"}
            />
          </>
        )
      }
    </QueryPanel>
  );
}

function explainInconclusive({ window, baseline }: CausesReport, service: string): string {
  if (window.traces === 0)
    return `The analysis needs traces, and ${service} has none in the analyzed period.`;
  if (baseline.traces === 0) return `There are no earlier traces of ${service} to compare with.`;
  return `Neither ${service} nor the services that it calls differ clearly from the baseline. To analyze another period, drag across it in the chart.`;
}

function UnknownService({ scope }: Pick<Analysis, "scope">): ReactElement {
  const choices = parseEnvironmentChoices(scope.error?.message ?? "");
  return (
    <Panel title={TITLE}>
      {choices.length > 0 ? (
        <EnvironmentChoice choices={choices} onChoose={(env) => setParams({ env })} />
      ) : (
        <QueryResult query={scope} skeletonHeight={SKELETON_HEIGHT}>
          {() => (
            <EmptyState
              title="This alert does not identify one service"
              action={
                <Link className="button default" href={() => screenHref("investigate")}>
                  Choose a service
                </Link>
              }
            >
              Keep a label such as service_name, job or pod in the result of the rule.
            </EmptyState>
          )}
        </QueryResult>
      )}
    </Panel>
  );
}

function PeriodControls(): ReactElement {
  const range = useTimeRange();
  function analyzeLatest(): void {
    const endMs = range.isRelative ? Date.now() : range.endMs;
    refresh();
    setParams({ at: Math.floor(endMs / 1000) });
  }
  return (
    <>
      <Select
        label="Length of the analyzed period"
        options={WINDOW_OPTIONS}
        value={useChoiceParam("window", WINDOWS)}
        onChange={(window) => setParams({ window })}
      />
      <IconButton icon={RefreshCw} label="Analyze the end of the time range" onPress={analyzeLatest} />
    </>
  );
}

interface CauseItemProps {
  cause: Cause;
  rank: number;
  baseline: SampledPeriod;
  timeMs: number;
  markerMs: number;
}

function CauseItem({ cause, rank, baseline, timeMs, markerMs }: CauseItemProps): ReactElement {
  const { owner, runbook } = useOwner(cause, timeMs);
  const showsAll = useParam("evidence") === "all" || rank === 1;
  const allEvidence = observedEvidence(cause);
  const shown = showsAll ? allEvidence : allEvidence.slice(0, 1);
  return (
    <li className="investigate-cause">
      <div className="row wrap">
        <Badge tone={rank === 1 ? "accent" : "neutral"}>{rank}</Badge>
        <h3 className="truncate">
          <Link href={() => serviceHref(cause)}>{describeCause(cause)}</Link>
        </h3>
        <span
          className="secondary"
          title="The strength of the evidence. It is at least 1, and is not a probability."
        >
          Score {formatNumber(cause.score)}
        </span>
        {rank > 1 && allEvidence.length > 1 && (
          <Link
            className="investigate-more"
            href={() => currentHref({ evidence: showsAll ? undefined : "all" })}
          >
            {showsAll ? "Less evidence" : "More evidence"}
          </Link>
        )}
        <span className="fill" />
        <span className="row secondary">
          {owner && <span className="truncate">Owner: {owner}</span>}
          {runbook && <ExternalLink url={runbook}>Runbook</ExternalLink>}
        </span>
      </div>
      <ul>
        {shown.map((evidence) => (
          <EvidenceRow
            key={evidence.kind}
            evidence={evidence}
            sentence={describeEvidence(evidence, cause)}
            color={evidence.kind.startsWith("error") ? "--error" : serviceColor(cause.service)}
            markerMs={markerMs}
            baseline={baseline}
          />
        ))}
      </ul>
    </li>
  );
}
