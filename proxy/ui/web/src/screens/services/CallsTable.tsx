// The callers or the callees of a service.

import type { ReactElement } from "react";
import type { MapEdge, ServiceId } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Badge } from "../../components/status";
import { serviceHref } from "../../state/links";
import { openHref } from "../../state/url";
import { compareWorstFirst } from "./health";
import { ERRORS, measureColumn, RATE } from "./measures";
import { ServiceLink } from "./ServiceLink";

export const CALL_DIRECTIONS = [
  { title: "Callers", header: "Caller", own: "server", peer: "client" },
  { title: "Callees", header: "Callee", own: "client", peer: "server" },
] as const;

/** A connection type comes from a metric label and can be any text. An unlisted type is shown unchanged. */
const CONNECTION_LABELS = new Map([
  ["messaging_system", "queue"],
  ["virtual_node", "external"],
]);

interface CallsTableProps {
  service: ServiceId;
  edges: readonly MapEdge[];
  direction: (typeof CALL_DIRECTIONS)[number];
}

export function CallsTable({ service, edges, direction }: CallsTableProps): ReactElement {
  const { title, header, own, peer } = direction;
  const rows = edges.filter((edge) => serviceKey(edge[own]) === serviceKey(service)).sort(compareWorstFirst);
  if (rows.length === 0)
    return <p className="secondary service-no-calls">No {title.toLowerCase()} in this time range.</p>;
  const columns: TableColumn<MapEdge>[] = [
    {
      header,
      width: "minmax(96px, 1fr)",
      sortValue: (edge) => edge[peer].service,
      render: (edge) => (
        <span className="row">
          <ServiceLink id={edge[peer]} />
          {edge.connection_type && (
            <Badge>{CONNECTION_LABELS.get(edge.connection_type) ?? edge.connection_type}</Badge>
          )}
        </span>
      ),
    },
    ...[RATE, ERRORS].map(measureColumn),
  ];
  return (
    <DataTable
      label={title}
      columns={columns}
      rows={rows}
      rowKey={(edge) => `${serviceKey(edge[peer])}${edge.connection_type}`}
      sortParam={`sort${title}`}
      maxHeight={TEN_ROWS_HEIGHT}
      onRowAction={(edge) => openHref(serviceHref(edge[peer]))}
    />
  );
}
