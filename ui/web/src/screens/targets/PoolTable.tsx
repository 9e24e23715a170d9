// The table of scrape pools. Selecting a pool filters the targets.

import type { ReactElement } from "react";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { formatCount } from "../../lib/format";
import { setParams, useParam } from "../../state/url";
import type { PoolRow, TargetHealth } from "./targets";

/** The header and five and a half rows, so that a longer list visibly scrolls. */
const MAX_HEIGHT = 182;

function countColumn(header: string, health: TargetHealth, className?: string): TableColumn<PoolRow> {
  return {
    header,
    width: "80px",
    render: (pool) => (
      <span className={pool[health] > 0 ? className : "secondary"}>{formatCount(pool[health])}</span>
    ),
    sortValue: (pool) => pool[health],
    isNumeric: true,
    isOptional: !className,
  };
}

const COLUMNS: readonly TableColumn<PoolRow>[] = [
  textColumn("Pool", "minmax(96px, 1fr)", ({ name }) => name),
  countColumn("Down", "down", "text-error"),
  countColumn("Up", "up", "text-ok"),
  countColumn("Unknown", "unknown"),
  countColumn("Dropped", "dropped"),
];

export function PoolTable({ pools }: { pools: readonly PoolRow[] }): ReactElement {
  const selected = useParam("pool");
  return (
    <DataTable
      label="Scrape pools"
      columns={COLUMNS}
      rows={pools}
      rowKey={({ name }) => name}
      sortParam="poolSort"
      maxHeight={MAX_HEIGHT}
      isRowSelected={({ name }) => name === selected}
      onRowAction={({ name }) => setParams({ pool: name === selected ? undefined : name })}
    />
  );
}
