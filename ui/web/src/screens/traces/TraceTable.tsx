// The table of the traces that a search has found.

import { CircleAlert, Network } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import { IconButton } from "../../components/Button";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Badge, ServiceName } from "../../components/status";
import { formatCount, formatSeconds, NO_VALUE } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { openRelated } from "../../related/relatedLink";
import { traceHref } from "../../state/links";
import { useTimeZone } from "../../state/timeRange";
import { openHref } from "../../state/url";
import { type SearchTrace, type TraceRow, toTraceRow } from "./traceRows";

export const SORT_PARAM = "sort";

function rowHref({ id, match }: TraceRow): string {
  return traceHref(id, match?.id);
}

function traceColumns(timeZone: string, maxSeconds: number): TableColumn<TraceRow>[] {
  return [
    {
      header: "Start",
      width: "168px",
      isOptional: true,
      render: ({ startMs }) => (
        <span className="mono secondary">{formatDateTime(startMs, timeZone, true)}</span>
      ),
      sortValue: ({ startMs }) => startMs,
    },
    {
      header: "Root span",
      width: "minmax(200px, 3fr)",
      render: (row) => (
        <span className="row traces-span">
          <ServiceName name={row.service} />
          <Link className="truncate" href={() => rowHref(row)} tabIndex={-1}>
            {row.operation || row.id}
          </Link>
        </span>
      ),
      sortValue: ({ service, operation }) => `${service} ${operation}`,
    },
    {
      header: "Duration",
      width: "minmax(112px, 1.75fr)",
      isNumeric: true,
      render: ({ seconds }) => (
        <span className="traces-duration">
          <span className="traces-bar" style={{ width: `${(seconds / maxSeconds) * 100}%` }} />
          {formatSeconds(seconds)}
        </span>
      ),
      sortValue: ({ seconds }) => seconds,
    },
    {
      header: "Spans",
      width: "52px",
      isNumeric: true,
      isOptional: true,
      render: ({ spanCount }) => formatCount(spanCount),
      sortValue: ({ spanCount }) => spanCount,
    },
    {
      header: "Errors",
      width: "56px",
      isNumeric: true,
      render: ({ errorCount }) =>
        errorCount > 0 ? (
          <Badge tone="error" icon={CircleAlert}>
            {formatCount(errorCount)}
          </Badge>
        ) : (
          <span className="secondary">{NO_VALUE}</span>
        ),
      sortValue: ({ errorCount }) => errorCount,
    },
    {
      header: "Services",
      width: "minmax(80px, 2fr)",
      isOptional: true,
      render: ({ services }) => (
        <span className="row" title={services.join(", ")}>
          <span className="numeric traces-service-count">{services.length}</span>
          <span className="secondary truncate">{services.join(", ")}</span>
        </span>
      ),
      sortValue: ({ services }) => services.length,
    },
  ];
}

const MATCH_COLUMN: TableColumn<TraceRow> = {
  header: "Matched span",
  width: "minmax(280px, 5fr)",
  isOptional: true,
  render: ({ match, matchCount }) =>
    match ? (
      <span className="row traces-span">
        <ServiceName name={match.service} />
        <span className="truncate">{match.name}</span>
        <span className="secondary">
          {formatSeconds(match.seconds)}
          {matchCount > 1 && ` · ${formatCount(matchCount - 1)} more`}
        </span>
      </span>
    ) : (
      <span className="secondary">All spans</span>
    ),
};

const RELATED_COLUMN: TableColumn<TraceRow> = {
  header: "Related",
  width: "48px",
  isNumeric: true,
  render: ({ id, match, startMs }) => (
    <IconButton
      icon={Network}
      label={`Related to trace ${id.slice(0, 8)}`}
      isSmall
      onPress={() => openRelated({ trace_id: id, span_id: match?.id, timeMs: startMs })}
    />
  ),
};

export function TraceTable({ traces }: { traces: readonly SearchTrace[] }): ReactElement {
  const timeZone = useTimeZone();
  const rows = useMemo(() => traces.map(toTraceRow), [traces]);
  const columns = useMemo(() => {
    const hasMatches = rows.some(({ match }) => match);
    return [
      ...traceColumns(timeZone, Math.max(Number.MIN_VALUE, ...rows.map(({ seconds }) => seconds))),
      ...(hasMatches ? [MATCH_COLUMN] : []),
      RELATED_COLUMN,
    ];
  }, [rows, timeZone]);
  return (
    <DataTable
      label="Traces"
      columns={columns}
      rows={rows}
      rowKey={({ id }) => id}
      sortParam={SORT_PARAM}
      onRowAction={(row) => openHref(rowHref(row))}
    />
  );
}
