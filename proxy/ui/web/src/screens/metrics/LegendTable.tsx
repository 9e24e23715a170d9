// The series of a result with their last, least, mean and greatest values.

import { type ReactElement, useMemo } from "react";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Swatch } from "../../components/status";
import { clip, formatOptional, NO_VALUE, type ValueFormatter } from "../../lib/format";
import { type Legend, type LegendRow, labelValue } from "./legend";

const STATISTICS = { Last: "last", Min: "min", Mean: "mean", Max: "max" } as const;
const MAX_NAME_LENGTH = 2000;

interface LegendTableProps {
  legend: Legend;
  formatValue: ValueFormatter;
  sortParam: string;
  /** Gives each label a column of its own, instead of showing the series' names and colors. */
  hasLabelColumns: boolean;
  maxHeight?: number;
  isolated: LegendRow | undefined;
  onRowAction(row: LegendRow): void;
}

function nameColumn(isolated: LegendRow | undefined): TableColumn<LegendRow> {
  return {
    header: "Series",
    width: "minmax(120px, 1fr)",
    sortValue: ({ name }) => name,
    render: (row) => (
      <span className={`row ${isolated && row !== isolated ? "metrics-hidden-series" : ""}`}>
        <Swatch color={row.color} />
        <span className="mono truncate" title={clip(row.name, MAX_NAME_LENGTH)}>
          {clip(row.name, MAX_NAME_LENGTH)}
        </span>
      </span>
    ),
  };
}

function labelColumn(name: string, rows: readonly LegendRow[]): TableColumn<LegendRow> {
  const value = ({ labels }: LegendRow): string | undefined => labelValue(labels, name);
  const length = Math.min(48, Math.max(name.length + 2, ...rows.map((row) => value(row)?.length ?? 0)));
  return {
    header: name,
    width: `minmax(${Math.min(length, 24) * 7.5}px, ${length}fr)`,
    sortValue: value,
    render: (row) => (
      <span className="mono" title={value(row)}>
        {value(row) ?? NO_VALUE}
      </span>
    ),
  };
}

export function LegendTable({
  legend,
  formatValue,
  hasLabelColumns,
  isolated,
  ...props
}: LegendTableProps): ReactElement {
  const columns = useMemo(() => {
    const labels = hasLabelColumns ? legend.distinctNames.map((name) => labelColumn(name, legend.rows)) : [];
    const statistics = Object.entries(STATISTICS).map(
      ([header, field]): TableColumn<LegendRow> => ({
        header,
        width: "84px",
        isNumeric: true,
        isOptional: field !== "last",
        sortValue: (row) => row[field],
        render: (row) => formatOptional(row[field], formatValue),
      }),
    );
    return [...(labels.length > 0 ? labels : [nameColumn(isolated)]), ...statistics];
  }, [legend, formatValue, hasLabelColumns, isolated]);
  return (
    <DataTable
      {...props}
      label="Series"
      columns={columns}
      rows={legend.rows}
      rowKey={({ key }) => key}
      isRowSelected={(row) => row === isolated}
    />
  );
}
