// Reduces frames to the values that stat, gauge, bar gauge and pie chart panels show.

import type { SeriesPoint } from "../../../api/series";
import { type PanelJson, toRegExp } from "../model/schema";
import { createDisplay, type DisplayValue } from "./display";
import { type Cell, createField, type Field, type Frame, rowIndexes, toPoints } from "./frames";
import { getReducer } from "./reducers";

const DEFAULT_ROW_LIMIT = 25;

interface ReducedField {
  name: string;
  field: Field;
  cell: Cell;
  /** Absent if the value is reduced from several rows. */
  row?: number;
  points: SeriesPoint[];
}

export type PanelValue = ReducedField & DisplayValue;

function reduceFrame(frame: Frame, { type: panelType, options }: PanelJson): ReducedField[] {
  const { calcs = [], fields: pattern, values: showsAllRows } = options?.reduceOptions ?? {};
  const isSelected = ({ name, sourceName, type }: Field): boolean =>
    pattern
      ? [name, sourceName].some((text) => text === pattern || toRegExp(pattern).test(text))
      : type === "number";
  // A hidden slice must not count toward the shares of the others.
  const isHidden = ({ config }: Field): boolean =>
    panelType === "piechart" && !!config?.custom?.hideFrom?.viz;
  const fields = frame.fields.filter((field) => isSelected(field) && !isHidden(field));

  if (!showsAllRows) {
    const { reduce } = getReducer(calcs[0] ?? "lastNotNull");
    const isCount = /count/i.test(calcs[0] ?? "");
    return fields.map((field) => ({
      name: field.name,
      field: isCount ? { ...field, type: "number" } : field,
      cell: reduce(field.values),
      row: field.values.length === 1 ? 0 : undefined,
      points: toPoints(frame, field),
    }));
  }

  const texts = frame.fields.filter((field) => field.type === "string" && !fields.includes(field));
  return fields.flatMap((field) =>
    rowIndexes(frame).map((row) => {
      const parts = [...texts.map(({ values }) => values[row]), fields.length > 1 && field.name];
      return {
        name: parts.filter(Boolean).join(" ") || field.name,
        field,
        cell: field.values[row] ?? null,
        row,
        points: [],
      };
    }),
  );
}

export function toPanelValues(frames: Frame[], panel: PanelJson, timeZone: string): PanelValue[] {
  const { values: showsAllRows, limit } = panel.options?.reduceOptions ?? {};
  const all = frames.flatMap((frame) => reduceFrame(frame, panel));
  const defaultLimit = panel.type === "piechart" ? Infinity : DEFAULT_ROW_LIMIT;
  const reduced = showsAllRows ? all.slice(0, limit || defaultLimit) : all;
  return reduced.map((item) => ({ ...item, ...createDisplay(item.field, timeZone)(item.cell) }));
}

/** Displays an empty result. A mapping of null or the option `noValue` can replace its text. */
export function displayNoData({ fieldConfig }: PanelJson): DisplayValue {
  const { mappings, noValue } = fieldConfig?.defaults ?? {};
  const config = { mappings, noValue: noValue || "No data" };
  return createDisplay({ ...createField("", "number", []), config }, "UTC")(null);
}
