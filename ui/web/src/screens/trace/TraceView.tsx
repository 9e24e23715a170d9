// A loaded trace. The details are docked beside the waterfall, so they cover neither the bars nor the summary.

import { ChevronsDownUp, ChevronsUpDown, Logs, PanelRight } from "lucide-react";
import { type ReactElement, useMemo, useRef, useState } from "react";
import type { TraceAnalysis } from "../../api/generated";
import type { OtlpTrace } from "../../api/otlp";
import type { ApiQuery } from "../../api/useApi";
import { IconButton, Toggle } from "../../components/Button";
import { SearchInput, Select } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { useShortcut } from "../../lib/browser";
import { formatCount, pluralize } from "../../lib/format";
import { setParams, useParam } from "../../state/url";
import { findFirstFailure } from "./analysis";
import { CompletionHint, CompletionToggle } from "./CompletionToggle";
import { Legend } from "./Legend";
import { Minimap } from "./Minimap";
import { RowDetails } from "./RowDetails";
import { buildRows } from "./rows";
import { Findings, TraceFacts } from "./Summary";
import { findCriticalPath, parseZoom } from "./timeline";
import { buildTrace } from "./trace";
import { type RowTree, useRowTree } from "./useRowTree";
import { LOG_MODES, type TraceLogs, useTraceLogs } from "./useTraceLogs";
import { Waterfall } from "./Waterfall";

interface TraceViewProps {
  otlp: OtlpTrace;
  spansQuery: ApiQuery<OtlpTrace>;
  analysisQuery: ApiQuery<TraceAnalysis>;
}

export function TraceView({ otlp, spansQuery, analysisQuery }: TraceViewProps): ReactElement {
  const analysis = analysisQuery.response?.data;
  const trace = useMemo(() => buildTrace(otlp, analysis), [otlp, analysis]);
  const criticalPath = useMemo(() => findCriticalPath(trace, analysis), [trace, analysis]);
  const logs = useTraceLogs(trace);
  const hasDetails = useParam("details") !== "hidden";
  const rows = useMemo(() => buildRows(trace, logs.records), [trace, logs.records]);
  const [wantedId] = useParam("span").toLowerCase().split(".");
  const [revealCount, setRevealCount] = useState(0);
  const failedId = analysis
    ? findFirstFailure(analysis)?.span_id
    : trace.spans.findLast((span) => span.isFailed)?.id;
  const tree = useRowTree(rows, failedId ?? trace.mainSpan?.key ?? "");
  const view = parseZoom(useParam("zoom"), trace.durationNs);
  const hasCaptures = trace.spans.some((span) => span.observationPoint);
  const toolbar = (
    <>
      <TraceFacts trace={trace} />
      <CompletionToggle hasCaptures={hasCaptures} />
      <Link className="button default" href={logs.href}>
        <Logs />
        Logs
      </Link>
    </>
  );
  return (
    <Screen title={trace.mainSpan?.name ?? "Trace"} hasHeading toolbar={toolbar}>
      {hasCaptures && <CompletionHint />}
      {analysis && (
        <Findings
          trace={trace}
          analysis={analysis}
          selectedKey={tree.selected?.key}
          onOpen={() => setRevealCount(revealCount + 1)}
        />
      )}
      {wantedId && !trace.byKey.has(wantedId) && (
        <Notice tone="warning">The linked span is not in this trace. It may not have arrived yet.</Notice>
      )}
      <div className="trace-body fill">
        <QueryPanel
          title="Waterfall"
          note={describeRows(tree, logs)}
          actions={<Controls tree={tree} logs={logs} hasDetails={hasDetails} />}
          className="trace-spans fill"
          isFlush
          query={spansQuery}
          supportingQueries={[analysisQuery, ...logs.queries]}
        >
          {() => (
            <>
              <Minimap trace={trace} rows={rows} view={view} selected={tree.selected} />
              <Waterfall revealCount={revealCount} tree={tree} view={view} criticalPath={criticalPath} />
              <Legend trace={trace} rows={rows} criticalPath={criticalPath} />
            </>
          )}
        </QueryPanel>
        {hasDetails && tree.selected && (
          <RowDetails key={tree.selected.key} row={tree.selected} trace={trace} analysis={analysis} />
        )}
      </div>
    </Screen>
  );
}

function describeRows(
  { matches }: RowTree,
  { records, count, isTruncated, queries }: TraceLogs,
): ReactElement {
  const isLoading = queries.some((query) => query.isLoading);
  const shown = records.length < count ? `${formatCount(records.length)} of ` : "";
  const logCount = `${shown}${isTruncated ? "the first " : ""}${pluralize(count, "log line")}`;
  return (
    <span role="status" aria-busy={isLoading}>
      {matches ? pluralize(matches.size, "match", "matches") : count > 0 && logCount}
    </span>
  );
}

function Controls(props: { tree: RowTree; logs: TraceLogs; hasDetails: boolean }): ReactElement {
  const { tree, logs, hasDetails } = props;
  const searchInput = useRef<HTMLInputElement>(null);
  useShortcut("/", () => searchInput.current?.focus());
  return (
    <>
      <SearchInput
        ref={searchInput}
        label="Search this trace"
        value={useParam("search")}
        onChange={(search) => setParams({ search }, { replace: true })}
      />
      <IconButton
        variant="default"
        icon={tree.isAllCollapsed ? ChevronsUpDown : ChevronsDownUp}
        label={tree.isAllCollapsed ? "Expand all" : "Collapse all"}
        isDisabled={!!tree.matches}
        onPress={() => tree.setAllCollapsed(!tree.isAllCollapsed)}
      />
      <Select
        label="Log lines"
        options={LOG_MODES}
        value={logs.mode}
        onChange={(mode) => setParams({ logs: mode })}
      />
      <Toggle
        icon={PanelRight}
        isSelected={hasDetails}
        onChange={(isShown) => setParams({ details: isShown ? "" : "hidden" }, { replace: true })}
      >
        Details
      </Toggle>
    </>
  );
}
