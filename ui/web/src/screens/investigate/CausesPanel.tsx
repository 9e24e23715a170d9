// The ranked causes with their evidence.

import { RefreshCw } from "lucide-react";
import type { ReactElement } from "react";
import { parseEnvironmentChoices } from "../../api/correlate";
import type { Cause, SampledPeriod } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import { IconButton } from "../../components/Button";
import { Select } from "../../components/inputs";
import { Panel, QueryPanel, QueryResult } from "../../components/Panel";
import { Notice } from "../../components/status";
import { capitalize, pluralize } from "../../lib/format";
import { EnvironmentChoice } from "../../related/EnvironmentChoice";
import { refresh, useTimeRange, useTimeZone } from "../../state/timeRange";
import { setParams, useChoiceParam } from "../../state/url";
import { formatPeriod, toTimeRange } from "./analysis";
import { CauseItem } from "./CauseItem";
import { TimeAxis } from "./EvidenceRow";
import { type Analysis, WINDOWS } from "./useAnalysis";

const TITLE = "Likely causes";
const SKELETON_HEIGHT = 160;
const WINDOW_OPTIONS = WINDOWS.map((value) => ({ value, label: value.replace("m", " min") })).sort(
  (a, b) => Number.parseInt(a.value, 10) - Number.parseInt(b.value, 10),
);

interface CausesPanelProps {
  analysis: Analysis;
  /** Returns the onset of a cause if it is already known, because the analysis of another period estimates it anew. */
  findOnset?(cause: Cause): number | undefined;
}

export function CausesPanel({ analysis, findOnset }: CausesPanelProps): ReactElement {
  const { service, causes, scope, period } = analysis;
  const timeZone = useTimeZone();
  const range = useTimeRange();
  if (!causes.request) return <UnresolvedScope scope={scope} />;

  const report = causes.response?.data;
  function describe(sampled: SampledPeriod): string {
    const text = formatPeriod(toTimeRange(sampled), timeZone);
    return sampled.traces > 0 ? `${text} (${pluralize(sampled.traces, "trace")})` : text;
  }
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
      {(data) => (
        <>
          {scope.response && !service && (
            <Notice>
              This alert does not identify one service, so all services were analyzed. A cause may be
              unrelated to the alert. To narrow the analysis, keep a label such as service_name, job or pod in
              the result of the rule.
            </Notice>
          )}
          {data.causes.length === 0 ? (
            <Inconclusive checked={data.checked} />
          ) : (
            <>
              <ol>
                {data.causes.map((cause, index) => (
                  <CauseItem
                    key={JSON.stringify([serviceKey(cause), cause.entity, cause.summary])}
                    cause={{ ...cause, onset: findOnset?.(cause) ?? cause.onset }}
                    rank={index + 1}
                    baseline={data.baseline}
                    timeMs={period.endMs}
                  />
                ))}
              </ol>
              <TimeAxis range={range} hasMarker={data.causes.some(({ onset }) => onset !== undefined)} />
            </>
          )}
        </>
      )}
    </QueryPanel>
  );
}

function Inconclusive({ checked }: { checked: readonly string[] }): ReactElement {
  return (
    <div className="investigate-inconclusive">
      <h3>No cause found</h3>
      <p className="secondary">
        If the problem was at another time, change the time range. {checked.length > 0 && "What was checked:"}
      </p>
      {checked.length > 0 && (
        <ul aria-label="What was checked">
          {[...new Set(checked)].map((phrase) => (
            <li key={phrase}>{capitalize(phrase)}</li>
          ))}
        </ul>
      )}
    </div>
  );
}

/** Replaces the causes while the service of the subject is being looked up, or if the lookup failed. */
function UnresolvedScope({ scope }: Pick<Analysis, "scope">): ReactElement {
  const choices = parseEnvironmentChoices(scope.error?.message ?? "");
  return (
    <Panel title={TITLE}>
      {choices.length > 0 ? (
        <EnvironmentChoice choices={choices} onChoose={(env) => setParams({ env })} />
      ) : (
        <QueryResult query={scope} skeletonHeight={SKELETON_HEIGHT}>
          {() => null}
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
