// A searchable list of metrics, in which a click chooses a suitable query.

import { type ReactElement, useMemo } from "react";
import { secondsParams } from "../../api/series";
import { useApi } from "../../api/useApi";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { SearchInput } from "../../components/inputs";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState, NoResults } from "../../components/status";
import { formatCount, formatOptional, pluralize } from "../../lib/format";
import { suggestQuery } from "../../query/promql";
import { useTimeRange } from "../../state/timeRange";
import { setParams, useParam } from "../../state/url";
import { listMetrics, type MetricInfo, type MetricMetadata, searchMetrics } from "./metricList";
import { useLimitedApi } from "./useSeries";

const MAX_METRICS = 50_000;
/** The server's limit for cardinality statistics. */
const MAX_COUNTED_METRICS = 10_000;

const COLUMNS: readonly TableColumn<MetricInfo>[] = [
  {
    header: "Metric",
    width: "minmax(160px, 2fr)",
    sortValue: ({ name }) => name,
    render: ({ name }) => <code title={name}>{name}</code>,
  },
  {
    header: "Type",
    width: "80px",
    sortValue: ({ type }) => type || undefined,
    render: ({ type }) => type && <Badge>{type}</Badge>,
  },
  {
    header: "Help",
    width: "minmax(160px, 3fr)",
    isOptional: true,
    render: ({ help }) => (
      <span className="secondary" title={help}>
        {help}
      </span>
    ),
  },
  {
    header: "Series",
    width: "64px",
    isNumeric: true,
    sortValue: ({ series }) => series,
    render: ({ series }) => formatOptional(series, formatCount),
  },
];

export function MetricBrowser({ onSelect }: { onSelect(query: string): void }): ReactElement {
  const params = { ...secondsParams(useTimeRange()), limit: MAX_METRICS };
  const names = useLimitedApi<string[]>({ path: "/api/v1/label/__name__/values", params });
  const metadata = useApi<MetricMetadata>({
    path: "/api/v1/metadata",
    params: { limit: MAX_METRICS, limit_per_metric: 1 },
  });
  const counts = useApi<{ seriesCountByMetricName: { name: string; value: number }[] }>({
    path: "/api/v1/status/tsdb",
    params: { limit: MAX_COUNTED_METRICS },
  });
  const [nameData, metadataData, countData] = [
    names.response?.data,
    metadata.response?.data,
    counts.response?.data,
  ];
  const metrics = useMemo(
    () => listMetrics(nameData ?? [], metadataData ?? {}, countData?.seriesCountByMetricName ?? []),
    [nameData, metadataData, countData],
  );
  const search = useParam("metric_search");
  const rows = useMemo(() => searchMetrics(metrics, search), [metrics, search]);
  const select = ({ name, type }: MetricInfo): void => onSelect(suggestQuery(name, type));
  const total = `${names.isTruncated ? "the first " : ""}${pluralize(metrics.length, "metric")}`;
  return (
    <QueryPanel
      title="Metric browser"
      note={
        metrics.length > 0 &&
        (search ? `${formatCount(rows.length)} of ${total}` : `Select one of ${total} to chart it`)
      }
      className="fill metrics-browser"
      isFlush
      query={names}
      supportingQueries={[metadata, counts]}
      actions={
        <SearchInput
          label="Search metrics"
          value={search}
          onChange={(value) => setParams({ metric_search: value }, { replace: true })}
          onSubmit={() => rows[0] && select(rows[0])}
        />
      }
    >
      {() => {
        if (metrics.length === 0)
          return (
            <NoResults title="No metrics in this time range">
              The overview shows how to send data to an empty tenant.
            </NoResults>
          );
        if (rows.length === 0) return <EmptyState title="No metric matches the search" />;
        return (
          <DataTable
            label="Metrics"
            columns={COLUMNS}
            rows={rows}
            rowKey={({ name }) => name}
            sortParam="metric_sort"
            onRowAction={select}
          />
        );
      }}
    </QueryPanel>
  );
}
