// The exception groups of a service, the most frequent first.

import type { ReactNode } from "react";
import type { Entity } from "../../api/generated";
import { Age } from "../../components/Age";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Panel } from "../../components/Panel";
import { formatCount, NO_VALUE, pluralize } from "../../lib/format";
import { formatElapsed, MINUTE_MS } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { openHref } from "../../state/url";
import { entityKey } from "../entities/entities";
import { ExamplesLink, examplesHref, TRACE_COLUMN } from "../entities/examples";

/** The server counts exceptions in at most this many steps of about a minute or more. */
const MAX_STEPS = 30;

/** Shows the end of the first or last step with an occurrence. Its start could precede the exception's cause. */
function timeColumn(header: string, bound: "start" | "end", stepMs: number): TableColumn<Entity> {
  const offset = bound === "start" ? stepMs / 1000 : 0;
  return {
    header,
    width: "80px",
    isNumeric: true,
    isOptional: bound === "start",
    sortValue: ({ occurred }) => occurred?.[bound],
    render: ({ occurred }) => (occurred ? <Age time={occurred[bound] + offset} /> : NO_VALUE),
  };
}

const createColumns = (stepMs: number): TableColumn<Entity>[] => [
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
  timeColumn("First seen", "start", stepMs),
  timeColumn("Last seen", "end", stepMs),
  textColumn("Versions", "minmax(68px, 1fr)", ({ versions }) => versions?.join(", "), { isOptional: true }),
  TRACE_COLUMN,
];

/** Shows nothing if there are no exceptions. */
export function ExceptionsPanel({ exceptions }: { exceptions: readonly Entity[] }): ReactNode {
  const { startMs, endMs } = useTimeRange();
  if (exceptions.length === 0) return null;

  const steps = Math.min(MAX_STEPS, Math.max(1, Math.round((endMs - startMs) / MINUTE_MS)));
  const stepMs = (endMs - startMs) / steps;
  return (
    <Panel
      title="Exceptions"
      note={`${pluralize(exceptions.length, "group")} in this time range · times are rounded up to steps of ${formatElapsed(stepMs)}`}
      isFlush
    >
      <DataTable<Entity>
        label="Exceptions"
        columns={createColumns(stepMs)}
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
