// The rows of a result, and the full values of the selected row.

import { type ReactElement, type ReactNode, useMemo, useState } from "react";
import type { SqlColumn, SqlResult } from "../../api/generated";
import { isNumericColumn } from "../../api/sql";
import { CopyButton } from "../../components/Button";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Section } from "../../components/Section";
import { SidePanel } from "../../components/SidePanel";
import { clip, formatCount } from "../../lib/format";
import { indentJson } from "../../lib/json";
import { clamp } from "../../lib/numbers";
import { traceHref } from "../../state/links";
import { useTimeZone } from "../../state/timeRange";
import { cellText, toTraceId, valueText } from "./results";

const MAX_CELL_LENGTH = 300;
const MAX_DETAIL_LENGTH = 50_000;
/** Column widths, in characters, fit the values of the first rows. */
const [MIN_COLUMN_WIDTH, MAX_COLUMN_WIDTH, MEASURED_ROWS] = [6, 60, 200];
const CHARACTER_WIDTH_PX = 7.5;

interface NumberedRow {
  number: number;
  /** The values in column order. A number can be a string; see `parseExactJson`. */
  values: readonly unknown[];
}

export function ResultTable({ result }: { result: SqlResult }): ReactElement {
  const timeZone = useTimeZone();
  const rows = useMemo(() => result.rows.map((values, index) => ({ number: index + 1, values })), [result]);
  const columns = useMemo(() => toTableColumns(result, timeZone), [result, timeZone]);
  const [opened, setOpened] = useState<NumberedRow>();
  // Rows have no identity, so a new result closes the panel.
  const selected = opened && rows[opened.number - 1] === opened ? opened : undefined;
  return (
    <>
      <DataTable<NumberedRow>
        label="Rows"
        columns={columns}
        rows={rows}
        rowKey={({ number }) => String(number)}
        sortParam="sort"
        isRowSelected={(row) => row === selected}
        onRowAction={setOpened}
        onRowStep={(row) => selected && setOpened(row)}
      />
      {selected && <RowPanel columns={result.columns} row={selected} onClose={() => setOpened(undefined)} />}
    </>
  );
}

/** The columns are not sortable, because sorting a truncated result would mislead. */
function toTableColumns({ columns, rows }: SqlResult, timeZone: string): TableColumn<NumberedRow>[] {
  const measuredRows = rows.slice(0, MEASURED_ROWS);
  return columns.map((column, index) => {
    const lengths = measuredRows.map((row) => cellText(column, row[index], timeZone).length);
    const length = Math.max(column.name.length, ...lengths) + 1;
    const widthPx = Math.ceil(clamp(length, MIN_COLUMN_WIDTH, MAX_COLUMN_WIDTH) * CHARACTER_WIDTH_PX);
    return {
      header: column.name,
      width: `minmax(${widthPx}px, ${widthPx}fr)`,
      className: "mono",
      isNumeric: isNumericColumn(column),
      render: ({ values }) =>
        renderSpecialValue(column, values[index], -1) ??
        clip(cellText(column, values[index], timeZone), MAX_CELL_LENGTH),
    };
  });
}

/** Renders NULL and trace IDs. Returns undefined for all other values. */
function renderSpecialValue(column: SqlColumn, value: unknown, tabIndex?: number): ReactNode {
  if (value === null) return <span className="sql-null">NULL</span>;
  const traceId = toTraceId(column, value);
  return (
    traceId && (
      <Link href={() => traceHref(traceId)} tabIndex={tabIndex}>
        {traceId}
      </Link>
    )
  );
}

function RowPanel(props: { columns: readonly SqlColumn[]; row: NumberedRow; onClose(): void }): ReactElement {
  const { columns, row, onClose } = props;
  return (
    <SidePanel label="Row" title={`Row ${formatCount(row.number)}`} keepsFocus onClose={onClose}>
      {columns.map((column, index) => {
        const value = row.values[index];
        const text = valueText(value);
        const actions = (
          <>
            <span className="secondary">{column.type}</span>
            {value !== null && (
              <CopyButton label={`Copy ${column.name}`} getText={() => text} isIconOnly isSmall />
            )}
          </>
        );
        return (
          <Section key={index} title={column.name} actions={actions}>
            <pre className="code-block sql-value">
              {renderSpecialValue(column, value) ?? indentJson(clip(text, MAX_DETAIL_LENGTH))}
            </pre>
          </Section>
        );
      })}
    </SidePanel>
  );
}
