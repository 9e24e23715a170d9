// Column definitions that several tables use.

import { NO_VALUE } from "../lib/format";
import type { TableColumn } from "./DataTable";

/** Returns a sortable column of text, which shows its full value on hover. */
export function textColumn<Row>(
  header: string,
  width: string,
  read: (row: Row) => string | undefined,
  options?: Pick<TableColumn<Row>, "isOptional">,
): TableColumn<Row> {
  return {
    header,
    width,
    sortValue: read,
    render: (row) => <span title={read(row)}>{read(row) || NO_VALUE}</span>,
    ...options,
  };
}
