// The logs screen: a LogQL query with its volume, fields and lines.

import { CircleAlert, Radio, Scale } from "lucide-react";
import { type ReactElement, useState } from "react";
import { ApiError } from "../../api/client";
import type { LogRecord } from "../../api/logs";
import { useApi } from "../../api/useApi";
import { Button, Toggle } from "../../components/Button";
import { SegmentedControl } from "../../components/inputs";
import { Screen } from "../../components/Screen";
import { EmptyState } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { MINUTE_MS } from "../../lib/time";
import { isMetricQuery } from "../../query/filters";
import { toLogQuery } from "../../query/logSearch";
import { useQueryScope } from "../../state/session";
import { refresh, useRefreshTimeMs } from "../../state/timeRange";
import { setParams, useChoiceParam, useParam } from "../../state/url";
import { CreateAlertButton } from "../alerts/CreateAlertButton";
import { SeriesPanel } from "../metrics/SeriesPanel";
import { FieldSidebar } from "./FieldSidebar";
import { LinePanel } from "./LinePanel";
import { LinesPanel } from "./LinesPanel";
import { LogComparison } from "./LogComparison";
import { countByQuery, SERVICE_FIELD } from "./logQueries";
import { PatternsPanel } from "./PatternsPanel";
import { TailPanel } from "./TailPanel";
import { VolumePanel } from "./VolumePanel";
import { showQuery } from "./viewState";
import "./LogsScreen.css";

const ALERT_WINDOW_MS = 5 * MINUTE_MS;
const VIEWS = [
  { value: "lines", label: "Lines" },
  { value: "patterns", label: "Patterns" },
] as const;

function setLive(isLive: boolean): void {
  setParams({ live: isLive ? 1 : undefined });
  // After a tail, a relative range includes the lines that the tail has shown.
  if (!isLive) refresh();
}

export default function LogsScreen(): ReactElement {
  const query = toLogQuery(useParam("q").trim());
  const isLive = useParam("live") !== "";
  const isMetric = isMetricQuery("logql", query);
  const alertQuery = isMetric ? query : `${countByQuery(query, SERVICE_FIELD, ALERT_WINDOW_MS)} > 0`;
  return (
    <Screen title="Logs">
      <QueryEditor
        language="logql"
        label="LogQL query"
        value={query}
        placeholder="Enter words to search for, or a LogQL query"
        onRun={(text) => showQuery(toLogQuery(text))}
      >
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
        <CreateAlertButton language="logql" query={alertQuery} />
      </QueryEditor>
      {isMetric ? (
        <SeriesPanel language="logql" query={query} />
      ) : (
        <LogResults query={query} isLive={isLive} />
      )}
    </Screen>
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
    return (
      <div className="panel fill" role="alert">
        <EmptyState icon={CircleAlert} title="Invalid query">
          {syntax.error.message}
        </EmptyState>
      </div>
    );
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
          <TailPanel key={`${refreshTimeMs} ${clusters} ${query}`} query={query} onOpen={open} />
        ) : (
          <>
            <VolumePanel query={query} />
            {view === "lines" && <LinesPanel query={query} viewSwitch={viewSwitch} onOpen={open} />}
            {view === "patterns" && <PatternsPanel query={query} viewSwitch={viewSwitch} />}
          </>
        )}
      </div>
      <FieldSidebar query={query} />
      {isComparing && <LogComparison query={query} />}
      {cursor && <LinePanel query={query} cursor={cursor} opened={opened} />}
    </div>
  );
}
