// The logs screen: a search or a LogQL query with its volume, fields and lines.

import { CircleAlert, Radio, Scale } from "lucide-react";
import { type ReactElement, useState } from "react";
import { ApiError, type QueryScope } from "../../api/client";
import type { LogRecord } from "../../api/logs";
import { useApi } from "../../api/useApi";
import { Button, Toggle } from "../../components/Button";
import { SegmentedControl } from "../../components/inputs";
import { QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { lazyComponent } from "../../lib/lazyComponent";
import { MINUTE_MS } from "../../lib/time";
import { isMetricQuery } from "../../query/filters";
import { toLogQuery } from "../../query/logSearch";
import { SearchError } from "../../query/logSearchParser";
import { useQueryScope } from "../../state/session";
import { refresh, useRefreshTimeMs } from "../../state/timeRange";
import { readParam, setParams, useChoiceParam, useParam } from "../../state/url";
import { CreateAlertButton } from "../alerts/CreateAlertButton";
import { FieldSidebar } from "./FieldSidebar";
import { FieldVolumePanel } from "./FieldVolumePanel";
import { LinePanel } from "./LinePanel";
import { LinesPanel } from "./LinesPanel";
import { countByQuery, SERVICE_FIELD } from "./logQueries";
import { SearchDetails, SearchHelp } from "./SearchDetails";
import { prefetchLogPages } from "./useLogPages";
import { compileWithoutLookup, useLogSearch } from "./useLogSearch";
import { showText } from "./viewState";
import "./LogsScreen.css";

const ALERT_WINDOW_MS = 5 * MINUTE_MS;
const VIEWS = [
  { value: "lines", label: "Lines" },
  { value: "patterns", label: "Patterns" },
] as const;

// The lines do not wait for the code of the other views.
const LogComparison = lazyComponent(() => import("./LogComparison"));
const PatternsPanel = lazyComponent(() => import("./PatternsPanel"));
const TailPanel = lazyComponent(() => import("./TailPanel"));
const SeriesPanel = lazyComponent(async () => ({
  default: (await import("../metrics/SeriesPanel")).SeriesPanel,
}));

const PANEL_PLACEHOLDER = <div className="skeleton fill" aria-busy />;

/** Requests the lines that the URL selects, before the screen renders. */
export function prefetchLines(scope: QueryScope): void {
  if (readParam("live") || readParam("view")) return;

  const q = readParam("q").trim();
  const search = readParam("search").trim();
  const query = search && !q ? compileWithoutLookup(search) : toLogQuery(q);
  if (query && !isMetricQuery("logql", query)) prefetchLogPages(scope, query);
}

function setLive(isLive: boolean): void {
  setParams({ live: isLive ? 1 : undefined });
  // After a tail, a relative range includes the lines that the tail has shown.
  if (!isLive) refresh();
}

function toAlertQuery(query: string): string {
  return isMetricQuery("logql", query) ? query : `${countByQuery(query, SERVICE_FIELD, ALERT_WINDOW_MS)} > 0`;
}

export default function LogsScreen(): ReactElement {
  const q = useParam("q").trim();
  const searchParam = useParam("search").trim();
  const search = q ? "" : searchParam;
  const isLive = useParam("live") !== "";
  const { result, lookup } = useLogSearch(search, isLive);
  const compiled = result instanceof SearchError ? undefined : result;
  const query = search ? compiled?.query : toLogQuery(q);

  const isMetric = query !== undefined && isMetricQuery("logql", query);
  return (
    <Screen title="Logs" className="logs-screen">
      <QueryEditor
        language="logql"
        label="LogQL query"
        value={q ? toLogQuery(q) : search}
        placeholder="Search, such as service_name:orders error -timeout, or enter LogQL"
        onRun={showText}
      >
        <SearchHelp />
        {!isMetric && (
          <>
            <Button icon={Scale} onPress={() => setParams({ compare: "errors", line: undefined })}>
              Compare
            </Button>
            <Toggle icon={Radio} isSelected={isLive} onChange={setLive}>
              Live tail
            </Toggle>
          </>
        )}
        <CreateAlertButton language="logql" query={query ? toAlertQuery(query) : ""} />
      </QueryEditor>
      {compiled && <SearchDetails {...compiled} />}
      <QueryResult query={{ ...lookup, isLoading: !result && lookup.isLoading }}>{() => null}</QueryResult>
      {result instanceof SearchError && <InvalidQuery title="Invalid search" error={result} />}
      {query && isMetric && <SeriesPanel language="logql" query={query} fallback={PANEL_PLACEHOLDER} />}
      {query && !isMetric && <LogResults query={query} isLive={isLive} />}
    </Screen>
  );
}

function InvalidQuery({ title, error }: { title: string; error: Error }): ReactElement {
  return (
    <div className="panel fill" role="alert">
      <EmptyState icon={CircleAlert} title={title}>
        {error.message}
      </EmptyState>
    </div>
  );
}

function LogResults({ query, isLive }: { query: string; isLive: boolean }): ReactElement {
  const view = useChoiceParam("view", ["lines", "patterns"]);
  const [cursor, refreshTimeMs] = [useParam("line"), useRefreshTimeMs()];
  const isComparing = useParam("compare") !== "";
  const { clusters } = useQueryScope();
  const [opened, setOpened] = useState<LogRecord>();
  const syntax = useApi({ path: "/loki/api/v1/format_query", params: { query } });
  function open(record: LogRecord): void {
    setOpened(record);
    // Back closes the panel instead of stepping through every line that it has shown.
    setParams({ line: record.cursor }, { replace: cursor !== "" });
  }
  // Otherwise every panel would report the error, some with positions in a query that the user has not written.
  if (syntax.error instanceof ApiError && syntax.error.status === 400) {
    return <InvalidQuery title="Invalid query" error={syntax.error} />;
  }
  const viewSwitch = (
    <SegmentedControl
      label="View"
      options={VIEWS}
      value={view}
      onChange={(value) => setParams({ view: value === "lines" ? undefined : value })}
    />
  );
  return (
    <div className="logs-layout fill">
      <div className="stack">
        {isLive ? (
          <TailPanel
            key={`${refreshTimeMs} ${clusters} ${query}`}
            query={query}
            onOpen={open}
            fallback={PANEL_PLACEHOLDER}
          />
        ) : (
          <>
            <FieldVolumePanel query={query} />
            {view === "lines" && <LinesPanel query={query} viewSwitch={viewSwitch} onOpen={open} />}
            {view === "patterns" && (
              <PatternsPanel query={query} viewSwitch={viewSwitch} fallback={PANEL_PLACEHOLDER} />
            )}
          </>
        )}
      </div>
      <FieldSidebar query={query} />
      {isComparing && <LogComparison query={query} fallback={<div aria-busy hidden />} />}
      {cursor && <LinePanel query={query} cursor={cursor} opened={opened} />}
    </div>
  );
}
