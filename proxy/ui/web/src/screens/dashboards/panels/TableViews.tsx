// The table panel and the logs panel.

import { type ReactElement, useMemo, useState } from "react";
import type { LogRecord } from "../../../api/logs";
import { DataTable, type TableColumn } from "../../../components/DataTable";
import { Select } from "../../../components/inputs";
import { cssColor } from "../../../lib/colors";
import { openRelated } from "../../../related/relatedLink";
import { LogTable } from "../../logs/LogTable";
import { createDisplay } from "../data/display";
import { type Field, numberFields, rowIndexes } from "../data/frames";
import { getReducer } from "../data/reducers";
import { sortBy } from "../data/transformations";
import { NoData } from "./ValueViews";
import type { ViewProps } from "./viewProps";

function toColumn(field: Field, timeZone: string): TableColumn<number> {
  const { width, cellOptions, displayMode = "" } = field.config?.custom ?? {};
  const display = createDisplay(field, timeZone, Number(getReducer("max").reduce(field.values)));
  const isColored = /color|gauge|basic/.test(cellOptions?.type ?? displayMode);
  const minWidth = { time: 160, string: 120, number: 96 }[field.type];
  return {
    header: field.name,
    width: `minmax(${Number(width) || minWidth}px, ${field.type === "string" ? 2 : 1}fr)`,
    isNumeric: field.type === "number",
    sortValue: (row) => field.values[row] ?? undefined,
    render(row) {
      const { text, color } = display(field.values[row] ?? null);
      return (
        <span
          className="truncate"
          title={text}
          style={{ color: isColored && color ? cssColor(color) : undefined }}
        >
          {text}
        </span>
      );
    },
  };
}

/** Shows one frame. Like Grafana, it offers a choice if there are several. */
export function TableView({ id, title, panel, frames, timeZone }: ViewProps): ReactElement {
  const [choice, setChoice] = useState("0");
  const table = useMemo(() => {
    const [order] = panel.options?.sortBy ?? [];
    const chosen = frames[Number(choice)] ?? frames[0];
    const [frame] = sortBy(chosen ? [chosen] : [], {
      sort: [{ field: order?.displayName, desc: order?.desc }],
    });
    const fields = frame?.fields.filter(
      ({ config }) => !config?.custom?.hidden && !config?.custom?.hideFrom?.viz,
    );
    return (
      frame &&
      fields && { rows: rowIndexes(frame), columns: fields.map((field) => toColumn(field, timeZone)) }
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
  const sorted = useMemo(() => records.toSorted((a, b) => b.timestamp.localeCompare(a.timestamp)), [records]);
  if (records.length === 0) return <NoData panel={panel} />;
  const open = ({ labels, metadata, line, timestamp }: LogRecord): void =>
    openRelated({
      log: { ...labels, ...metadata },
      line: line.slice(0, 2000),
      timeMs: Date.parse(timestamp),
    });
  return <LogTable records={sorted} onOpen={open} />;
}
