// The exception groups of a service, the most frequent first.

import type { ReactNode } from "react";
import type { Entity } from "../../api/generated";
import { Age } from "../../components/Age";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Panel } from "../../components/Panel";
import { formatCount, NO_VALUE, pluralize } from "../../lib/format";
import { openHref } from "../../state/url";
import { entityKey } from "../entities/entities";
import { ExamplesLink, examplesHref, TRACE_COLUMN } from "../entities/examples";

function timeColumn(header: string, bound: "start" | "end"): TableColumn<Entity> {
  return {
    header,
    width: "80px",
    isNumeric: true,
    isOptional: bound === "start",
    sortValue: ({ occurred }) => occurred?.[bound],
    render: ({ occurred }) => (occurred ? <Age time={occurred[bound]} /> : NO_VALUE),
  };
}

const COLUMNS: TableColumn<Entity>[] = [
  {
    header: "Exception",
    width: "minmax(120px, 6fr)",
    sortValue: ({ name }) => name,
    render: (exception) => (
      <span className="service-exception">
        <ExamplesLink entity={exception} />
        <span className="secondary truncate" title={exception.message}>
          {exception.message}
        </span>
      </span>
    ),
  },
  {
    header: "Count",
    width: "60px",
    isNumeric: true,
    sortValue: ({ requests }) => requests,
    render: ({ requests = 0 }) => formatCount(requests),
  },
  timeColumn("First seen", "start"),
  timeColumn("Last seen", "end"),
  textColumn("Versions", "minmax(68px, 1fr)", ({ versions }) => versions?.join(", "), { isOptional: true }),
  TRACE_COLUMN,
];

/** Shows nothing if there are no exceptions. */
export function ExceptionsPanel({ exceptions }: { exceptions: readonly Entity[] }): ReactNode {
  if (exceptions.length === 0) return null;
  return (
    <Panel title="Exceptions" note={`${pluralize(exceptions.length, "group")} in this time range`} isFlush>
      <DataTable<Entity>
        label="Exceptions"
        columns={COLUMNS}
        rows={exceptions.toSorted((a, b) => (b.requests ?? 0) - (a.requests ?? 0))}
        rowKey={entityKey}
        sortParam="sortExceptions"
        rowHeight={48}
        maxHeight={TEN_ROWS_HEIGHT}
        onRowAction={(exception) => openHref(examplesHref(exception))}
      />
    </Panel>
  );
}
