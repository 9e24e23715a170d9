// The statements of a database, or those that a service runs, the slowest first.

import type { ReactNode } from "react";
import type { Entity } from "../../api/generated";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Panel } from "../../components/Panel";
import { openHref } from "../../state/url";
import { LATENCY, MEASURES, measureColumn } from "../services/measures";
import { entityKey } from "./entities";
import { ExamplesLink, examplesHref, TRACE_COLUMN } from "./examples";

const COLUMNS: TableColumn<Entity>[] = [
  {
    header: "Statement",
    width: "minmax(120px, 5fr)",
    sortValue: ({ name }) => name,
    render: (statement) => (
      <code>
        <ExamplesLink entity={statement} />
      </code>
    ),
  },
  textColumn("Database", "minmax(72px, 1fr)", ({ parent }) => parent, { isOptional: true }),
  ...MEASURES.map(measureColumn),
];

/** Shows nothing if there are no statements. */
export function StatementsPanel({ statements }: { statements: readonly Entity[] }): ReactNode {
  if (statements.length === 0) return null;

  const rows = statements.toSorted((a, b) => (LATENCY.read(b) ?? 0) - (LATENCY.read(a) ?? 0));
  return (
    <Panel title="Statements" note="Slowest first, with the calls of all services" isFlush>
      <DataTable<Entity>
        label="Statements"
        columns={rows.some(({ examples }) => examples) ? [...COLUMNS, TRACE_COLUMN] : COLUMNS}
        rows={rows}
        rowKey={entityKey}
        sortParam="sortStatements"
        maxHeight={TEN_ROWS_HEIGHT}
        onRowAction={(statement) => openHref(examplesHref(statement))}
      />
    </Panel>
  );
}
