// The endpoints of a service, and where their time goes.

import type { ReactNode } from "react";
import type { Entity } from "../../api/generated";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Panel } from "../../components/Panel";
import { pluralize } from "../../lib/format";
import { createSloHref } from "../../state/links";
import { openHref } from "../../state/url";
import { entityKey, toServiceId } from "../entities/entities";
import { ExamplesLink, examplesHref, TRACE_COLUMN } from "../entities/examples";
import { compareWorstFirst } from "./health";
import { measureColumns } from "./measures";
import { TimeSpentBar, TimeSpentLegend } from "./TimeSpent";

function createColumns(service: Entity, endpoints: readonly Entity[]): TableColumn<Entity>[] {
  const legend = service.time_spent ?? [];
  const columns: (TableColumn<Entity> | false)[] = [
    {
      header: "Endpoint",
      width: "minmax(96px, 1fr)",
      sortValue: ({ name }) => name,
      render: (endpoint) => (endpoint.examples ? <ExamplesLink entity={endpoint} /> : endpoint.name),
    },
    legend.length > 0 && {
      header: "Time spent",
      width: "minmax(160px, 1.4fr)",
      isOptional: true,
      render: ({ time_spent = [] }) => <TimeSpentBar parts={time_spent} legend={legend} />,
    },
    ...measureColumns(endpoints),
    endpoints.some(({ examples }) => examples?.trace_id) && TRACE_COLUMN,
    {
      header: "SLO",
      width: "72px",
      isOptional: true,
      render: ({ name }) => <Link href={() => createSloHref(toServiceId(service), name)}>Create SLO</Link>,
    },
  ];
  return columns.filter((column) => column !== false);
}

/** Shows nothing if there are no endpoints. */
export function EndpointsPanel({
  service,
  endpoints,
}: {
  service: Entity;
  endpoints: readonly Entity[];
}): ReactNode {
  if (endpoints.length === 0) return null;

  const hasExamples = endpoints.some(({ examples }) => examples);
  return (
    <Panel title="Endpoints" note={`${pluralize(endpoints.length, "endpoint")} · worst first`} isFlush>
      {service.time_spent && <TimeSpentLegend parts={service.time_spent} />}
      <DataTable<Entity>
        label="Endpoints"
        columns={createColumns(service, endpoints)}
        rows={endpoints.toSorted(compareWorstFirst)}
        rowKey={entityKey}
        sortParam="sortEndpoints"
        maxHeight={TEN_ROWS_HEIGHT}
        onRowAction={hasExamples ? (endpoint) => openHref(examplesHref(endpoint)) : undefined}
      />
    </Panel>
  );
}
