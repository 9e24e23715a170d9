// A loaded trace. The details are docked beside the waterfall, so they cover neither the bars nor the summary.

import { ChevronsDownUp, ChevronsUpDown, Logs, PanelRight } from "lucide-react";
import { type ReactElement, useMemo, useRef } from "react";
import type { ApiQuery } from "../../api/useApi";
import { IconButton, Toggle } from "../../components/Button";
import { SearchInput } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { useShortcut } from "../../lib/browser";
import { pluralize } from "../../lib/format";
import { setParams, useParam } from "../../state/url";
import { findFirstFailure, type TraceAnalysis } from "./analysis";
import { Legend } from "./Legend";
import { Minimap } from "./Minimap";
import type { OtlpTrace } from "./otlp";
import { RowDetails } from "./RowDetails";
import { buildRows } from "./rows";
import { Findings, TraceFacts } from "./Summary";
import { findCriticalPath, parseZoom } from "./timeline";
import { buildTrace } from "./trace";
import { type RowTree, useRowTree } from "./useRowTree";
import { type TraceLogs, useTraceLogs } from "./useTraceLogs";
import { Waterfall } from "./Waterfall";

interface TraceViewProps {
  id: string;
  otlp: OtlpTrace;
  spansQuery: ApiQuery<OtlpTrace>;
  analysisQuery: ApiQuery<TraceAnalysis>;
}

export function TraceView({ id, otlp, spansQuery, analysisQuery }: TraceViewProps): ReactElement {
  const analysis = analysisQuery.response?.data;
  const trace = useMemo(() => buildTrace(otlp, analysis), [otlp, analysis]);
  const criticalPath = useMemo(() => findCriticalPath(trace, analysis), [trace, analysis]);
  const logs = useTraceLogs(id, trace);
  const [hasLogs, hasDetails] = [useParam("logs") !== "hidden", useParam("details") !== "hidden"];
  const rows = useMemo(() => buildRows(trace, hasLogs ? logs.records : []), [trace, hasLogs, logs.records]);
  const failedId = analysis
    ? findFirstFailure(analysis)?.span_id
    : trace.spans.findLast((span) => span.isFailed)?.id;
  const tree = useRowTree(rows, failedId ?? trace.mainSpan?.key ?? "");
  const view = parseZoom(useParam("zoom"), trace.durationNs);
  const toolbar = (
    <>
      <TraceFacts id={id} trace={trace} />
      <Link className="button default" href={logs.href}>
        <Logs />
        Logs
      </Link>
    </>
  );
  return (
    <Screen title={trace.mainSpan?.name ?? "Trace"} hasHeading toolbar={toolbar}>
      {analysis && <Findings analysis={analysis} selectedKey={tree.selected?.key} />}
      <div className="trace-body fill">
        <QueryPanel
          title="Waterfall"
          note={describeRows(tree, logs)}
          actions={<Controls tree={tree} hasLogs={hasLogs} hasDetails={hasDetails} />}
          className="trace-spans fill"
          isFlush
          query={spansQuery}
          supportingQueries={[analysisQuery, ...logs.queries]}
        >
          {() => (
            <>
              <Minimap trace={trace} rows={rows} view={view} selected={tree.selected} />
              <Waterfall tree={tree} view={view} criticalPath={criticalPath} />
              <Legend trace={trace} criticalPath={criticalPath} />
            </>
          )}
        </QueryPanel>
        {hasDetails && tree.selected && (
          <RowDetails
            key={tree.selected.key}
            row={tree.selected}
            traceId={id}
            trace={trace}
            analysis={analysis}
          />
        )}
      </div>
    </Screen>
  );
}

function describeRows({ matches }: RowTree, { records, isTruncated, queries }: TraceLogs): ReactElement {
  const isLoading = queries.some((query) => query.isLoading);
  const logCount = `${isTruncated ? "Limited to " : ""}${pluralize(records.length, "log line")}`;
  return (
    <span role="status" aria-busy={isLoading}>
      {matches ? pluralize(matches.size, "match", "matches") : records.length > 0 && logCount}
    </span>
  );
}

function Controls({
  tree,
  hasLogs,
  hasDetails,
}: {
  tree: RowTree;
  hasLogs: boolean;
  hasDetails: boolean;
}): ReactElement {
  const searchInput = useRef<HTMLInputElement>(null);
  useShortcut("/", () => searchInput.current?.focus());
  const setShown = (name: string, isShown: boolean): void =>
    setParams({ [name]: isShown ? "" : "hidden" }, { replace: true });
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
      <Toggle isSelected={hasLogs} onChange={(isShown) => setShown("logs", isShown)}>
        Log lines
      </Toggle>
      <Toggle icon={PanelRight} isSelected={hasDetails} onChange={(isShown) => setShown("details", isShown)}>
        Details
      </Toggle>
    </>
  );
}
