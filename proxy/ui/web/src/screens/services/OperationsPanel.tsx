// The operations of a service, each linked to its traces.

import { type ReactElement, useMemo } from "react";
import { useLocalApi } from "../../api/federation";
import type { MapNode } from "../../api/generated";
import { secondsParams } from "../../api/series";
import type { ApiQuery } from "../../api/useApi";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { NoResults } from "../../components/status";
import { quote } from "../../lib/escape";
import { pluralize } from "../../lib/format";
import { useTimeRange } from "../../state/timeRange";
import { openHref, screenHref } from "../../state/url";
import { fetchLatency } from "./fetchLatency";
import { MEASURES, measureColumn } from "./measures";
import { type InstantTraceMetrics, type Operation, toOperations } from "./operations";
import { requestSpans, trafficQueries } from "./traffic";

function useInstantQuery(
  q: string,
  load?: typeof fetchLatency<InstantTraceMetrics>,
): ApiQuery<InstantTraceMetrics> {
  return useLocalApi(
    { path: "/tempo/api/metrics/query", params: { q, ...secondsParams(useTimeRange()) } },
    load,
  );
}

export function OperationsPanel({
  service,
  condition,
}: {
  service: MapNode;
  condition: string;
}): ReactElement {
  const queries = trafficQueries(condition, ["name"]);
  const [rate, p95] = [useInstantQuery(queries.rate), useInstantQuery(queries.p95, fetchLatency)];
  const [rateData, p95Data] = [rate.response?.data, p95.response?.data];
  const operations = useMemo(
    () => toOperations(rateData ?? {}, p95Data ?? {}, service.request_rate),
    [rateData, p95Data, service.request_rate],
  );
  const href = ({ name }: Operation): string =>
    screenHref("traces", { q: requestSpans(`${condition} && name = ${quote(name)}`) });
  const columns: TableColumn<Operation>[] = [
    {
      header: "Operation",
      width: "minmax(96px, 1fr)",
      sortValue: ({ name }) => name,
      render: (operation) => (
        <Link href={() => href(operation)} title={operation.name}>
          {operation.name || "(unnamed)"}
        </Link>
      ),
    },
    ...MEASURES.map(measureColumn),
  ];
  return (
    <QueryPanel
      title="Operations"
      note={operations.length > 0 && pluralize(operations.length, "operation")}
      isFlush
      query={rate}
      supportingQueries={[p95]}
    >
      {() =>
        operations.length === 0 ? (
          <NoResults title="No requests in this time range" />
        ) : (
          <DataTable
            label="Operations"
            columns={columns}
            rows={operations}
            rowKey={({ name }) => name}
            sortParam="sortOperations"
            maxHeight={TEN_ROWS_HEIGHT}
            onRowAction={(operation) => openHref(href(operation))}
          />
        )
      }
    </QueryPanel>
  );
}
