// What a tenant's storage is spent on, by signal, service and metric. The server does not track bytes per tenant, so
// this tab counts recent items and estimates their size.

import { Scissors } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { SqlResult } from "../../api/generated";
import { sqlRequest } from "../../api/sql";
import { type ApiQuery, useApi } from "../../api/useApi";
import { IconButton } from "../../components/Button";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { type Fact, FactList } from "../../components/FactList";
import { Select } from "../../components/inputs";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, Notice } from "../../components/status";
import { formatBytes, formatCount, NO_VALUE, pluralize } from "../../lib/format";
import { DAY_MS, parseDuration } from "../../lib/time";
import { useRefreshTimeMs } from "../../state/timeRange";
import { setParams, useChoiceParam } from "../../state/url";
import { numberColumn, RatioCell } from "./columns";
import { ReductionDialog } from "./ReductionDialog";
import {
  SIGNALS,
  type Signal,
  type SourceColumn,
  type SourceRow,
  sourcesQuery,
  toSourceList,
} from "./storage";

const PERIODS = ["15m", "1h", "6h", "1d"] as const;
const SOURCE_NAMES = { name: "Metric", job: "Job", service_name: "Service" };

export function StoragePeriodSelect(): ReactElement {
  return (
    <Select
      label="Counted period"
      options={PERIODS.map((value) => ({ value, label: `Count the last ${value}` }))}
      value={useChoiceParam("period", PERIODS)}
      onChange={(period) => setParams({ period })}
    />
  );
}

interface Breakdown {
  signal: Signal;
  column: SourceColumn;
  query: ApiQuery<SqlResult>;
  /** Converts a count in the selected period to estimated bytes per day. */
  estimate(count: number): number | undefined;
}

function useBreakdown(signal: Signal, column: SourceColumn): Breakdown {
  const periodMs = parseDuration(useChoiceParam("period", PERIODS)) ?? DAY_MS;
  const endMs = useRefreshTimeMs();
  const query = useApi<SqlResult>(
    sqlRequest(sourcesQuery(signal, column), { startMs: endMs - periodMs, endMs }),
  );
  const { itemBytes } = SIGNALS[signal];
  return { signal, column, query, estimate: (count) => itemBytes && (count * itemBytes * DAY_MS) / periodMs };
}

function toFact({ signal, query, estimate }: Breakdown): Fact {
  const { label, items, itemBytes } = SIGNALS[signal];
  if (!query.response || query.isLoading) return { label, value: NO_VALUE };

  const { total } = toSourceList(query.response.data);
  const bytes = estimate(total);
  const counted = `${items}: ${formatCount(total)}`;
  if (bytes === undefined) return { label, value: "No estimate", detail: counted };
  return {
    label,
    value: `~${formatBytes(bytes)}/day`,
    detail: `${counted}, at ${itemBytes} bytes each`,
  };
}

export function StorageTab(): ReactElement {
  const metrics = useBreakdown("metrics", "name");
  const jobs = useBreakdown("metrics", "job");
  const logs = useBreakdown("logs", "service_name");
  const traces = useBreakdown("traces", "service_name");
  const profiles = useBreakdown("profiles", "service_name");
  return (
    <>
      <FactList facts={[metrics, logs, traces, profiles].map(toFact)} />
      <Notice>
        Counts and the size of log text are measured in the selected period. Sizes per day are estimates for
        one replica: they extrapolate the counts with the compression of Tricord's benchmarks, which your data
        may not reach.
      </Notice>
      <div className="status-storage">
        {[metrics, jobs, logs, traces, profiles].map((breakdown) => (
          <BreakdownPanel key={`${breakdown.signal} ${breakdown.column}`} {...breakdown} />
        ))}
      </div>
    </>
  );
}

function BreakdownPanel({ signal, column, query, estimate }: Breakdown): ReactElement {
  const [selected, setSelected] = useState<string>();
  const { label, items } = SIGNALS[signal];
  const source = SOURCE_NAMES[column];
  const title = `${label} by ${source.toLowerCase()}`;
  const { rows, rowCount, total } = toSourceList(query.response?.data ?? { rows: [] });

  const columns: TableColumn<SourceRow>[] = [
    textColumn(source, "minmax(96px, 1fr)", ({ name }) => name || `(no ${source.toLowerCase()} label)`),
    { header: "Share", width: "96px", render: ({ count }) => <RatioCell ratio={count / total} /> },
    numberColumn(items, ({ count }) => count),
  ];
  if (signal === "logs") columns.push(numberColumn("Text", ({ textBytes }) => textBytes, formatBytes));
  if (signal !== "profiles") {
    columns.push(
      numberColumn("Est./day", ({ count }) => estimate(count), formatBytes),
      {
        header: "Rule",
        width: "32px",
        isNumeric: true,
        render: ({ name }) =>
          name && (
            <IconButton icon={Scissors} label={`Reduce ${name}`} isSmall onPress={() => setSelected(name)} />
          ),
      },
    );
  }

  const prefix = rows.length < rowCount ? `Top ${formatCount(rows.length)} of ` : "";
  return (
    <>
      <QueryPanel
        title={title}
        note={rowCount > 0 && prefix + pluralize(rowCount, source.toLowerCase())}
        query={query}
        isFlush
      >
        {() =>
          rows.length === 0 ? (
            <EmptyState title={`No ${items.toLowerCase()} in this period`} />
          ) : (
            <DataTable
              label={title}
              columns={columns}
              rows={rows}
              rowKey={({ name }) => name}
              sortParam={`${signal}_${column}_sort`}
              maxHeight={TEN_ROWS_HEIGHT}
            />
          )
        }
      </QueryPanel>
      {selected && signal !== "profiles" && (
        <ReductionDialog
          signal={signal}
          column={column}
          name={selected}
          onClose={() => setSelected(undefined)}
        />
      )}
    </>
  );
}
