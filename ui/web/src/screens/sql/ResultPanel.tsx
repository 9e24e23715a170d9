// Runs a query, and shows its result as a table with a chart, or as a plan.

import { ChartLine, CircleStop } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import { type ApiRequest, type ApiResponse, fetchApi, type RequestOptions } from "../../api/client";
import type { SqlResult } from "../../api/generated";
import { findRangeParameters, sqlRequest } from "../../api/sql";
import { useApi } from "../../api/useApi";
import { TimeChart } from "../../charts/TimeChart";
import { Button, Toggle } from "../../components/Button";
import { Panel, QueryPanel } from "../../components/Panel";
import { Section } from "../../components/Section";
import { EmptyState, NoResults, Notice } from "../../components/status";
import { formatCount } from "../../lib/format";
import { parseExactJson } from "../../lib/json";
import { refresh, useRefreshTimeMs, useTimeRange } from "../../state/timeRange";
import { setParams, useParam } from "../../state/url";
import { toResultChart } from "./chart";
import { DownloadMenu } from "./DownloadMenu";
import { ResultTable } from "./ResultTable";
import { describeResult, isPlan } from "./results";

const MAX_ROWS = 10_000;

function fetchResult(request: ApiRequest, options: RequestOptions): Promise<ApiResponse<SqlResult>> {
  return fetchApi(request, { ...options, parseJson: parseExactJson });
}

export function ResultPanel({ query }: { query: string }): ReactElement {
  const request = sqlRequest(query, useTimeRange(), { limit: MAX_ROWS });
  const runKey = JSON.stringify([request, useRefreshTimeMs()]);
  const [canceledKey, setCanceledKey] = useState<string>();
  // Unmounting the panel aborts its request, which cancels the query on the server.
  if (canceledKey !== runKey)
    return <ActiveResult query={query} request={request} onCancel={() => setCanceledKey(runKey)} />;
  return (
    <Panel title="Result" className="fill">
      <EmptyState
        icon={CircleStop}
        title="Query canceled"
        action={<Button onPress={refresh}>Run again</Button>}
      />
    </Panel>
  );
}

function ActiveResult(props: { query: string; request: ApiRequest; onCancel(): void }): ReactElement {
  const { query, request, onCancel } = props;
  const state = useApi(request, fetchResult);
  const result = state.response?.data;
  const chart = useMemo(() => result && toResultChart(result), [result]);
  const isChartShown = useParam("chart") !== "off";
  const actions = (
    <>
      {state.isLoading && (
        <Button icon={CircleStop} onPress={onCancel}>
          Cancel
        </Button>
      )}
      {chart && (
        <Toggle
          icon={ChartLine}
          isSelected={isChartShown}
          onChange={(isSelected) => setParams({ chart: isSelected ? undefined : "off" })}
        >
          Chart
        </Toggle>
      )}
      {result && <DownloadMenu request={request} />}
    </>
  );
  const Empty = findRangeParameters(query).length > 0 ? NoResults : EmptyState;
  return (
    <QueryPanel
      title="Result"
      note={result && describeResult(result)}
      query={state}
      actions={actions}
      isFlush
      className="fill sql-result"
    >
      {(data) => {
        if (isPlan(data)) return <PlanText result={data} />;
        if (data.rows.length === 0) return <Empty title="No rows" />;
        return (
          <>
            {data.truncated && (
              <Notice tone="warning">
                Only the first {formatCount(data.rows.length)} rows are shown. Download the result to get all
                rows.
              </Notice>
            )}
            {chart && isChartShown && <TimeChart label="Result chart" {...chart} height={200} hasLegend />}
            <ResultTable result={data} />
          </>
        );
      }}
    </QueryPanel>
  );
}

/** Shows the rows of `EXPLAIN`. */
export function PlanText({ result }: { result: SqlResult }): ReactElement {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll a long plan.
    <div className="sql-plan stack" tabIndex={0}>
      {result.rows.map(([type, plan], index) => (
        <Section key={index} title={String(type)}>
          <pre>{String(plan)}</pre>
        </Section>
      ))}
    </div>
  );
}
