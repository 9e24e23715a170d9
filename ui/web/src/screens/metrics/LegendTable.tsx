// The series of a result with their last, least, mean and greatest values.

import { type ReactElement, useMemo } from "react";
import { SeriesSwatch } from "../../charts/ChartLegend";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { clip, formatNumber, formatOptional, NO_VALUE } from "../../lib/format";
import type { ChartRow } from "./chartRows";
import { labelValue, omitLabelNames } from "./legend";

const STATISTICS = { Last: "last", Min: "min", Mean: "mean", Max: "max" } as const;
const MAX_NAME_LENGTH = 2000;
/** A longer name would be cut off, and its last label may be the one that distinguishes the series. */
const MAX_FULL_NAME_LENGTH = 64;

interface LegendTableProps {
  rows: readonly ChartRow[];
  sortParam: string;
  /** Gives each of these labels a column, instead of showing the series' names and colors. */
  labelNames?: readonly string[];
  maxHeight?: number;
  isolatedKey: string | undefined;
  onRowAction(row: ChartRow): void;
}

function nameColumn(rows: readonly ChartRow[], isolatedKey: string | undefined): TableColumn<ChartRow> {
  const isShortened = rows.length > 1 && rows.some(({ name }) => name.length > MAX_FULL_NAME_LENGTH);
  return {
    header: "Series",
    width: "minmax(120px, 1fr)",
    sortValue: ({ name }) => name,
    render: (row) => (
      <span
        className={`row ${isolatedKey && row.isolationKey !== isolatedKey ? "metrics-hidden-series" : ""}`}
      >
        <SeriesSwatch series={row} />
        <span className="mono truncate" title={clip(row.name, MAX_NAME_LENGTH)}>
          {clip(isShortened ? omitLabelNames(row.name) : row.name, MAX_NAME_LENGTH)}
        </span>
        {row.isOnRightAxis && <span className="secondary">(right axis)</span>}
      </span>
    ),
  };
}

function labelColumn(name: string, rows: readonly ChartRow[]): TableColumn<ChartRow> {
  const value = ({ labels }: ChartRow): string | undefined => labelValue(labels, name);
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

export function LegendTable({ rows, labelNames, isolatedKey, ...props }: LegendTableProps): ReactElement {
  const columns = useMemo(() => {
    const labels = labelNames?.map((name) => labelColumn(name, rows)) ?? [];
    const statistics = Object.entries(STATISTICS).map(
      ([header, field]): TableColumn<ChartRow> => ({
        header,
        width: "84px",
        isNumeric: true,
        isOptional: field !== "last",
        sortValue: (row) => row[field],
        render: (row) => formatOptional(row[field], row.formatValue ?? formatNumber),
      }),
    );
    return [...(labels.length > 0 ? labels : [nameColumn(rows, isolatedKey)]), ...statistics];
  }, [rows, labelNames, isolatedKey]);
  return (
    <DataTable
      {...props}
      label="Series"
      columns={columns}
      rows={rows}
      rowKey={({ key }) => key}
      isRowSelected={(row) => row.isolationKey === isolatedKey}
    />
  );
}
