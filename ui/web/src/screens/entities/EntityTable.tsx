// A table of entities, with the columns for which they have values.

import type { ReactElement, ReactNode } from "react";
import type { Entity } from "../../api/generated";
import { formatScope } from "../../api/serviceId";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { EntityLink } from "../../components/EntityLink";
import { Panel } from "../../components/Panel";
import { capitalize, formatCount } from "../../lib/format";
import { entityHref } from "../../state/links";
import { openHref } from "../../state/url";
import { measureColumns } from "../services/measures";
import { entityKey, KIND_NAMES } from "./entities";
import { MetricSummary } from "./MetricSummary";
import { type NodeNameLookup, useNodeNames } from "./useNodeNames";

export function formatKind({ kind }: Entity): string {
  return KIND_NAMES.get(kind)?.one ?? capitalize(kind);
}

function createColumns(entities: readonly Entity[], findNodeName: NodeNameLookup): TableColumn<Entity>[] {
  const hasMetrics = entities.some(({ metrics }) => metrics.length > 0);
  const varies = (read: (entity: Entity) => string | undefined): boolean =>
    new Set(entities.map(read)).size > 1;
  const optional = (header: string, read: (entity: Entity) => string | undefined): TableColumn<Entity> =>
    textColumn(header, "minmax(72px, 0.6fr)", read, { isOptional: true });

  const columns: (TableColumn<Entity> | false)[] = [
    {
      header: "Name",
      width: "minmax(120px, 1.5fr)",
      sortValue: (entity) => findNodeName(entity) ?? entity.name,
      render: (entity) => <EntityLink entity={entity} alias={findNodeName(entity)} />,
    },
    varies(formatKind) && optional("Kind", formatKind),
    entities.some(({ system }) => system) && optional("System", ({ system }) => system),
    entities.some(({ parent }) => parent) && optional("Service", ({ parent }) => parent),
    varies(({ environment }) => environment) && optional("Scope", formatScope),
    ...measureColumns(entities),
    hasMetrics && {
      header: "Health metrics",
      width: "minmax(160px, 4fr)",
      isOptional: true,
      render: ({ metrics }) => <MetricSummary metrics={metrics} />,
    },
    !hasMetrics && optional("Signals", ({ signals }) => signals.join(", ")),
  ];
  return columns.filter((column) => column !== false);
}

interface EntityTableProps {
  label: string;
  entities: readonly Entity[];
  maxHeight?: number;
}

export function EntityTable({ label, entities, maxHeight }: EntityTableProps): ReactElement {
  const findNodeName = useNodeNames(entities);
  return (
    <DataTable
      label={label}
      columns={createColumns(entities, findNodeName)}
      rows={entities}
      rowKey={entityKey}
      sortParam={`sort${label}`}
      maxHeight={maxHeight}
      onRowAction={(entity) => openHref(entityHref(entity))}
    />
  );
}

/** Shows nothing if there are no entities. */
export function EntitiesPanel({
  title,
  entities,
}: {
  title: string;
  entities: readonly Entity[];
}): ReactNode {
  if (entities.length === 0) return null;

  const hasTraffic = entities.some(({ request_rate }) => request_rate !== undefined);
  const note = `${formatCount(entities.length)}${hasTraffic ? " · with all requests that each received" : ""}`;
  return (
    <Panel title={title} note={note} isFlush>
      <EntityTable label={title} entities={entities} maxHeight={TEN_ROWS_HEIGHT} />
    </Panel>
  );
}
