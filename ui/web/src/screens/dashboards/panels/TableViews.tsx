// The table panel and the logs panel.

import { type ReactElement, useMemo, useState } from "react";
import type { LogRecord } from "../../../api/logs";
import { DataTable, type TableColumn } from "../../../components/DataTable";
import { Select } from "../../../components/inputs";
import { cssColor } from "../../../lib/colors";
import { openRelated } from "../../../related/relatedLink";
import { LogTable } from "../../logs/LogTable";
import { ValueLink } from "../DashboardLinks";
import { createDisplay } from "../data/display";
import { type Field, type Frame, findField, numberFields, rowIndexes } from "../data/frames";
import type { PanelOptions } from "../model/schema";
import { NoData } from "./ValueViews";
import type { ViewProps } from "./viewProps";

const collator = new Intl.Collator("en", { numeric: true });

function toColumn(field: Field, timeZone: string): TableColumn<number> {
  const { width, cellOptions, displayMode = "" } = field.config?.custom ?? {};
  const display = createDisplay(field, timeZone);
  const isColored = /color|gauge|basic/.test(cellOptions?.type ?? displayMode);
  const minWidth = { time: 160, string: 120, number: 96 }[field.type];
  return {
    header: field.name,
    width: `minmax(${Number(width) || minWidth}px, ${field.type === "string" ? 2 : 1}fr)`,
    isNumeric: field.type === "number",
    sortValue: (row) => field.values[row] ?? undefined,
    render(row) {
      const cell = field.values[row] ?? null;
      const { text, color } = display(cell);
      return (
        <span
          className="truncate"
          title={text}
          style={{ color: isColored && color ? cssColor(color) : undefined }}
        >
          <ValueLink links={field.getLinks?.(cell, text, row)}>{text}</ValueLink>
        </span>
      );
    },
  };
}

/** Returns the row indexes in the saved order. Missing values are the smallest. */
function sortRows(frame: Frame, { sortBy = [] }: PanelOptions = {}): number[] {
  const rows = rowIndexes(frame);
  for (const { displayName, desc } of sortBy.toReversed()) {
    const { type, values = [] } = findField(frame, displayName) ?? {};
    const toNumber = (row: number): number =>
      Number.isNaN(values[row]) ? -Infinity : Number(values[row] ?? -Infinity);
    const compare = (a: number, b: number): number =>
      type === "string"
        ? collator.compare(String(values[a] ?? ""), String(values[b] ?? ""))
        : toNumber(a) - toNumber(b) || 0;
    rows.sort((a, b) => (desc ? compare(b, a) : compare(a, b)));
  }
  return rows;
}

/** Shows one frame. Like Grafana, it offers a choice if there are several. */
export function TableView({ id, title, panel, frames, timeZone }: ViewProps): ReactElement {
  const [choice, setChoice] = useState(String(panel.options?.frameIndex ?? 0));
  const table = useMemo(() => {
    const frame = frames[Number(choice)] ?? frames[0];
    const fields = frame?.fields.filter(
      ({ config }) => !config?.custom?.hidden && !config?.custom?.hideFrom?.viz,
    );
    return (
      frame &&
      fields && {
        rows: sortRows(frame, panel.options),
        columns: fields.map((field) => toColumn(field, timeZone)),
      }
    );
  }, [frames, choice, panel, timeZone]);
  if (!table?.rows.length && frames.length < 2) return <NoData panel={panel} />;

  const options = frames.map((frame, index) => ({
    value: String(index),
    label: numberFields(frame)[0]?.name ?? frame.refId,
  }));
  return (
    <>
      {table && <DataTable label={title || "Table"} {...table} rowKey={String} sortParam={`sort-${id}`} />}
      {frames.length > 1 && <Select label="Result" options={options} value={choice} onChange={setChoice} />}
    </>
  );
}

export function LogsView({ panel, records }: ViewProps): ReactElement {
  const direction = panel.options?.sortOrder === "Ascending" ? 1 : -1;
  const sorted = useMemo(
    () => records.toSorted((a, b) => direction * a.timestamp.localeCompare(b.timestamp)),
    [records, direction],
  );
  if (records.length === 0) return <NoData panel={panel} />;
  const open = ({ labels, metadata, line, timestamp }: LogRecord): void =>
    openRelated({
      log: { ...labels, ...metadata },
      line: line.slice(0, 2000),
      timeMs: Date.parse(timestamp),
    });
  return <LogTable records={sorted} onOpen={open} />;
}
