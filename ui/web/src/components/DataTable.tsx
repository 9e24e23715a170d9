// A sortable table that only renders its visible rows.

import { useVirtualizer } from "@tanstack/react-virtual";
import { ArrowDown, ArrowUp } from "lucide-react";
import {
  type KeyboardEvent,
  type ReactElement,
  type ReactNode,
  useEffect,
  useMemo,
  useRef,
  useState,
} from "react";
import { setParams, useParam } from "../state/url";
import "./DataTable.css";

const HEADER_HEIGHT = 28;
/** The `maxHeight` of a table that shows ten rows. */
export const TEN_ROWS_HEIGHT = HEADER_HEIGHT + 10 * 28;
const END_MARGIN_ROWS = 100;
const collator = new Intl.Collator("en", { numeric: true });

export interface TableColumn<Row> {
  header: string;
  /** A track of a CSS grid, such as `80px` or `minmax(160px, 2fr)`. */
  width: string;
  render(row: Row): ReactNode;
  /** Makes the column sortable. Rows without a value come last. */
  sortValue?(row: Row): number | string | undefined;
  isNumeric?: boolean;
  /** A class for the header and the cells. */
  className?: string;
  /** Hides the column if the table is narrower than 640 px. */
  isOptional?: boolean;
}

interface DataTableProps<Row> {
  label: string;
  columns: readonly TableColumn<Row>[];
  /** The rows in their default order. Memoize long lists and their columns. */
  rows: readonly Row[];
  rowKey(row: Row): string;
  /** The URL parameter for the sort order. Tables on the same screen need different ones. */
  sortParam: string;
  /** Called on a click or on Enter. */
  onRowAction?(row: Row): void;
  /** Called when an arrow key moves to a row. */
  onRowStep?(row: Row): void;
  /** Called while the visible rows are near the last one, so that more can be loaded. */
  onEndReached?(): void;
  isRowSelected?(row: Row): boolean;
  /** Scrolls to the selected row when the table appears. */
  startsAtSelection?: boolean;
  /** Wraps long text, which makes `rowHeight` a minimum. */
  isWrapping?: boolean;
  rowHeight?: number;
  /** Without a maximum, the table takes the height of a `fill` panel. */
  maxHeight?: number;
}

/** Sorts by the column whose header is `sort`, in descending order if the header has the prefix `-`. */
export function sortRows<Row>(
  rows: readonly Row[],
  columns: readonly Pick<TableColumn<Row>, "header" | "sortValue">[],
  sort: string,
): readonly Row[] {
  const sortValue = columns.find(({ header }) => sort === header || sort === `-${header}`)?.sortValue;
  if (!sortValue) return rows;
  const direction = sort.startsWith("-") ? -1 : 1;
  const isMissing = (value: unknown): number => Number(value === undefined || Number.isNaN(value));
  return rows
    .map((row) => ({ row, value: sortValue(row) }))
    .sort(({ value: a }, { value: b }) => {
      const order =
        typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b));
      return isMissing(a) - isMissing(b) || direction * order;
    })
    .map(({ row }) => row);
}

function cellClass<Row>({ isNumeric, isOptional, className = "" }: TableColumn<Row>): string {
  return `${className} ${isNumeric ? "numeric" : ""} ${isOptional ? "optional" : ""}`;
}

function handleRowKey<Row>(
  event: KeyboardEvent<HTMLElement>,
  row: Row,
  { rows, onRowAction, onRowStep }: DataTableProps<Row>,
): void {
  if (event.target !== event.currentTarget) return;
  const { nextElementSibling, previousElementSibling } = event.currentTarget;
  const neighbor = { ArrowDown: nextElementSibling, ArrowUp: previousElementSibling }[event.key];
  if (event.key === "Enter") onRowAction?.(row);
  else if (neighbor instanceof HTMLElement) neighbor.focus();
  else return;
  const steppedRow = neighbor instanceof HTMLElement ? rows[Number(neighbor.dataset.index)] : undefined;
  if (steppedRow) onRowStep?.(steppedRow);
  event.preventDefault();
}

export function DataTable<Row>(props: DataTableProps<Row>): ReactElement {
  const { label, columns, rowKey, sortParam, onRowAction, isRowSelected, rowHeight = 28, maxHeight } = props;
  const { onEndReached, isWrapping } = props;
  const scroller = useRef<HTMLDivElement>(null);
  const sort = useParam(sortParam);
  const rows = useMemo(() => sortRows(props.rows, columns, sort), [props.rows, columns, sort]);
  const [activeIndex, setActiveIndex] = useState(0);
  const virtualizer = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => rowHeight,
    paddingStart: HEADER_HEIGHT,
    scrollPaddingStart: HEADER_HEIGHT,
    overscan: 8,
  });
  const [startIndex] = useState(() =>
    props.startsAtSelection && isRowSelected ? rows.findIndex(isRowSelected) : -1,
  );
  useEffect(() => {
    if (startIndex > 0) virtualizer.scrollToIndex(startIndex, { align: "center" });
  }, [virtualizer, startIndex]);
  const items = virtualizer.getVirtualItems();
  const tabStop = items.some(({ index }) => index === activeIndex) ? activeIndex : items[0]?.index;
  const isNearEnd = (items.at(-1)?.index ?? 0) >= rows.length - END_MARGIN_ROWS;
  useEffect(() => (isNearEnd ? onEndReached?.() : undefined), [isNearEnd, onEndReached]);

  const tracks = (shown: readonly TableColumn<Row>[]): string => shown.map(({ width }) => width).join(" ");
  const style = {
    maxHeight,
    "--columns": tracks(columns),
    "--narrow-columns": tracks(columns.filter(({ isOptional }) => !isOptional)),
    "--row-height": `${rowHeight}px`,
  };
  return (
    <div ref={scroller} className={`data-table ${isWrapping ? "wrapping" : ""}`} style={style}>
      <table
        aria-label={label}
        aria-rowcount={rows.length + 1}
        style={{ height: virtualizer.getTotalSize() }}
      >
        <thead>
          <tr aria-rowindex={1}>
            {columns.map((column, position) => (
              <HeaderCell key={position} column={column} sort={sort} sortParam={sortParam} />
            ))}
          </tr>
        </thead>
        <tbody style={{ paddingTop: (items[0]?.start ?? HEADER_HEIGHT) - HEADER_HEIGHT }}>
          {items.map(({ index }) => {
            const row = rows[index] as Row;
            return (
              <tr
                key={rowKey(row)}
                ref={isWrapping ? virtualizer.measureElement : undefined}
                data-index={index}
                className={`${onRowAction ? "actionable" : ""} ${isRowSelected?.(row) ? "selected" : ""}`}
                aria-rowindex={index + 2}
                tabIndex={index === tabStop ? 0 : -1}
                onFocus={() => setActiveIndex(index)}
                onClick={() => getSelection()?.isCollapsed !== false && onRowAction?.(row)}
                onKeyDown={(event) => handleRowKey(event, row, { ...props, rows })}
              >
                {columns.map((column, position) => (
                  <td key={position} className={cellClass(column)}>
                    {column.render(row)}
                  </td>
                ))}
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

function HeaderCell<Row>(props: { column: TableColumn<Row>; sort: string; sortParam: string }): ReactElement {
  const { column, sort, sortParam } = props;
  const { header, isNumeric, sortValue } = column;
  const direction = sort === header ? "ascending" : sort === `-${header}` ? "descending" : undefined;
  // Clicks cycle through both directions and the default order. Numbers start with the largest.
  const cycle = isNumeric ? [`-${header}`, header, ""] : [header, `-${header}`, ""];
  return (
    <th className={cellClass(column)} aria-sort={direction}>
      {sortValue ? (
        <button
          type="button"
          onClick={() => setParams({ [sortParam]: cycle[(cycle.indexOf(sort) + 1) % 3] }, { replace: true })}
        >
          <span className="truncate">{header}</span>
          {direction && (direction === "ascending" ? <ArrowUp /> : <ArrowDown />)}
        </button>
      ) : (
        header
      )}
    </th>
  );
}
