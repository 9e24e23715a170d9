// The metrics, labels and label values with the most active series, and their growth. Counting series is
// expensive, so this tab only reloads on request.

import { ChartLine, X } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { type ApiQuery, useApi } from "../../api/useApi";
import { IconButton } from "../../components/Button";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Select } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import { quoteLabelName, quoteMetricName } from "../../lib/escape";
import { formatCount, pluralize } from "../../lib/format";
import { screenHref, setParams, useChoiceParam, useParam } from "../../state/url";
import {
  type CountList,
  type CountRow,
  formatGrowth,
  type LabelNamesData,
  type LabelValuesData,
  listLabels,
  listPairs,
  listValues,
  type TsdbData,
} from "./cardinality";
import { numberColumn, RatioCell } from "./columns";
import { DropLabelButton } from "./DropRuleDialog";

const MAX_ROWS = 500;
/** The server ranks ten times as many pairs on each shard. */
const MAX_PAIRS = 100;
const GROWTH_PERIODS = ["1h", "6h", "1d", "7d"] as const;

export function GrowthPeriodSelect(): ReactElement {
  return (
    <Select
      label="Growth period"
      options={GROWTH_PERIODS.map((value) => ({ value, label: `Growth in the last ${value}` }))}
      value={useChoiceParam("since", GROWTH_PERIODS)}
      onChange={(since) => setParams({ since })}
    />
  );
}

function useLabelValues(label: string, selector?: string): ApiQuery<LabelValuesData> {
  const params = {
    "label_names[]": label,
    selector,
    since: useChoiceParam("since", GROWTH_PERIODS),
    limit: MAX_ROWS,
  };
  return useApi({ path: "/api/v1/cardinality/label_values", params });
}

export function CardinalityTab(): ReactElement {
  const [metric, label] = [useParam("metric"), useParam("label")];
  const selector = metric && quoteMetricName(metric);
  const metrics = useLabelValues("__name__");
  const labels = useApi<LabelNamesData>({
    path: "/api/v1/cardinality/label_names",
    params: { selector, limit: MAX_ROWS },
  });
  return (
    <div className="status-cardinality fill">
      <CountPanel
        title="Metrics"
        query={metrics}
        toList={listValues}
        headers={["Metric", "Series"]}
        selected={metric}
        onSelect={(name) => setParams({ metric: name, label: undefined })}
        hasGrowth
      />
      <CountPanel
        title={metric ? `Labels of ${metric}` : "Labels"}
        actions={
          metric && (
            <>
              <ChartLink query={`count(${selector})`} />
              <IconButton
                icon={X}
                label="Show the labels of all metrics"
                onPress={() => setParams({ metric: undefined, label: undefined })}
              />
            </>
          )
        }
        query={labels}
        toList={listLabels}
        headers={["Label", "Values"]}
        selected={label}
        onSelect={(name) => setParams({ label: name })}
      />
      {label ? <ValuesPanel label={label} metric={metric} selector={selector} /> : <PairsPanel />}
    </div>
  );
}

interface ValuesPanelProps {
  label: string;
  metric: string;
  selector: string;
}

function ValuesPanel({ label, metric, selector }: ValuesPanelProps): ReactElement {
  const name = quoteLabelName(label);
  return (
    <CountPanel
      title={`Values of ${label}`}
      actions={
        <>
          <DropLabelButton label={label} metric={metric} />
          <ChartLink query={`count by (${name}) (${selector || `{${name}!=""}`})`} />
        </>
      }
      query={useLabelValues(label, selector)}
      toList={listValues}
      headers={["Value", "Series"]}
      hasGrowth
    />
  );
}

function PairsPanel(): ReactElement {
  const query = useApi<TsdbData>({ path: "/api/v1/status/tsdb", params: { limit: MAX_PAIRS } });
  return (
    <CountPanel
      title="Label pairs of all series in memory"
      query={query}
      toList={listPairs}
      headers={["Pair", "Series"]}
    />
  );
}

function ChartLink({ query }: { query: string }): ReactElement {
  return (
    <Link
      className="button quiet"
      title="Chart the number of series over time"
      href={() => screenHref("metrics", { q: query })}
    >
      <ChartLine />
      Chart
    </Link>
  );
}

interface CountPanelProps<T> {
  title: string;
  actions?: ReactNode;
  query: ApiQuery<T>;
  toList(data: T): CountList;
  headers: readonly [name: string, count: string];
  hasGrowth?: boolean;
  selected?: string;
  /** Called with an empty string if the selected row is chosen again. */
  onSelect?(name: string): void;
}

function CountPanel<T>({
  toList,
  headers,
  hasGrowth,
  selected,
  onSelect,
  ...props
}: CountPanelProps<T>): ReactElement {
  const [nameHeader, countHeader] = headers;
  const { rows, rowCount, total } = props.query.response
    ? toList(props.query.response.data)
    : { rows: [], rowCount: 0, total: 0 };
  const columns: TableColumn<CountRow>[] = [
    {
      ...textColumn(nameHeader, "minmax(120px, 1fr)", ({ name }) => name),
      render: ({ name }) => <code title={name}>{name}</code>,
    },
    {
      header: "Share",
      width: "128px",
      render: ({ count }) => <RatioCell ratio={count / total} />,
    },
    numberColumn(countHeader, ({ count }) => count),
    ...(hasGrowth ? [numberColumn<CountRow>("Growth", ({ growth }) => growth, formatGrowth)] : []),
  ];
  const shown = `${rows.length < rowCount ? `Top ${formatCount(rows.length)} of ` : ""}${pluralize(rowCount, nameHeader.toLowerCase())}`;
  const note = rows.length > 0 && `${shown} · ${formatCount(total)} ${countHeader.toLowerCase()}`;
  return (
    <QueryPanel {...props} note={note} isFlush>
      {() =>
        rows.length === 0 ? (
          <EmptyState title={`No ${nameHeader.toLowerCase()}s`}>
            Only series with recent samples are counted.
          </EmptyState>
        ) : (
          <DataTable
            label={props.title}
            columns={columns}
            rows={rows}
            rowKey={({ name }) => name}
            sortParam={`${nameHeader.toLowerCase()}_sort`}
            isRowSelected={({ name }) => name === selected}
            onRowAction={onSelect && (({ name }) => onSelect(name === selected ? "" : name))}
          />
        )
      }
    </QueryPanel>
  );
}
