// The callers or the callees of a service.

import type { ReactElement } from "react";
import type { ServiceId } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { EntityLink } from "../../components/EntityLink";
import { Badge } from "../../components/status";
import { formatOptional, formatSeconds } from "../../lib/format";
import { entityHref, serviceHref } from "../../state/links";
import { openHref } from "../../state/url";
import type { CallEdge, CallNode, ServiceGraph } from "./callGraph";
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

const LATENCY_COLUMN: TableColumn<CallEdge> = {
  header: "Mean",
  width: "68px",
  isNumeric: true,
  sortValue: ({ meanSeconds }) => meanSeconds,
  render: ({ meanSeconds }) => formatOptional(meanSeconds, formatSeconds),
};

/** Returns a link to the screen of the service or the system that a node stands for. */
export function nodeHref(node: ServiceId & Pick<CallNode, "peer">): string {
  return node.peer ? entityHref(node.peer) : serviceHref(node);
}

interface CallsTableProps {
  service: ServiceId;
  graph: ServiceGraph;
  direction: (typeof CALL_DIRECTIONS)[number];
}

export function CallsTable({ service, graph, direction }: CallsTableProps): ReactElement {
  const { title, header, own, peer } = direction;
  const rows = graph.edges
    .filter((edge) => serviceKey(edge[own]) === serviceKey(service))
    .sort(compareWorstFirst);
  if (rows.length === 0)
    return <p className="secondary service-no-calls">No {title.toLowerCase()} in this time range.</p>;

  const toHref = (id: ServiceId): string =>
    nodeHref(graph.services.find((node) => serviceKey(node) === serviceKey(id)) ?? id);
  const columns: TableColumn<CallEdge>[] = [
    {
      header,
      width: "minmax(96px, 1fr)",
      sortValue: (edge) => edge[peer].service,
      render: (edge) => (
        <span className="row">
          <ServiceLink id={edge[peer]} toHref={toHref} />
          {edge.connection_type && (
            <Badge>{CONNECTION_LABELS.get(edge.connection_type) ?? edge.connection_type}</Badge>
          )}
          {edge.queue && <EntityLink entity={edge.queue} />}
        </span>
      ),
    },
    ...[RATE, ERRORS].map(measureColumn),
    ...(rows.some(({ meanSeconds }) => meanSeconds !== undefined) ? [LATENCY_COLUMN] : []),
  ];
  return (
    <DataTable
      label={title}
      columns={columns}
      rows={rows}
      rowKey={(edge) => `${serviceKey(edge[peer])}${edge.connection_type}`}
      sortParam={`sort${title}`}
      maxHeight={TEN_ROWS_HEIGHT}
      onRowAction={(edge) => openHref(toHref(edge[peer]))}
    />
  );
}
