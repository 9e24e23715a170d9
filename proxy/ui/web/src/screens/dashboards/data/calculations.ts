// The transformations that compute new values.

import { lookup, requireFeature, toRegExp, UnsupportedError } from "../model/schema";
import {
  type Cell,
  createField,
  type Field,
  type Frame,
  findField,
  hasName,
  labelFields,
  numberFields,
  rowIndexes,
  selectRows,
  timeField,
} from "./frames";
import { joinByField } from "./joins";
import { getReducer } from "./reducers";

const OPERATORS: Record<string, (a: number, b: number) => number> = {
  "+": (a, b) => a + b,
  "-": (a, b) => a - b,
  "*": (a, b) => a * b,
  "/": (a, b) => a / b,
};

export interface Condition {
  value?: Cell;
  from?: number;
  to?: number;
}

export const CONDITIONS: Record<string, (cell: Cell, condition: Condition) => boolean> = {
  isNull: (cell) => cell === null,
  isNotNull: (cell) => cell !== null,
  equal: (cell, { value }) => String(cell) === String(value),
  notEqual: (cell, { value }) => String(cell) !== String(value),
  greater: (cell, { value }) => Number(cell ?? Number.NaN) > Number(value),
  greaterOrEqual: (cell, { value }) => Number(cell ?? Number.NaN) >= Number(value),
  lower: (cell, { value }) => Number(cell ?? Number.NaN) < Number(value),
  lowerOrEqual: (cell, { value }) => Number(cell ?? Number.NaN) <= Number(value),
  range: (cell, { from, to }) => Number(cell) > Number(from) && Number(cell) < Number(to),
  regex: (cell, { value }) => toRegExp(`/${value}/`).test(String(cell)),
};

/** A field name or a number. */
type Operand = string | { fixed?: string; matcher?: { id: string; options?: string } };

interface CalculateOptions {
  mode?: string;
  alias?: string;
  replaceFields?: boolean;
  timeSeries?: boolean;
  reduce?: { reducer?: string; include?: string[] };
  binary?: { left?: Operand; operator?: string; right?: Operand };
}

function readOperand(frame: Frame, operand: Operand = ""): Pick<Field, "name" | "values"> {
  if (typeof operand === "object" && operand.matcher?.id === "byType")
    throw new UnsupportedError("calculateField for all number fields");
  const name = typeof operand === "object" ? (operand.matcher?.options ?? operand.fixed ?? "") : operand;
  const constant = name === "" || Number.isNaN(Number(name)) ? null : Number(name);
  return findField(frame, name) ?? { name, values: rowIndexes(frame).map(() => constant) };
}

const CALCULATIONS: Record<string, (frame: Frame, options: CalculateOptions) => Field> = {
  reduceRow(frame, { reduce: { reducer = "sum", include = [] } = {} }) {
    const { label, reduce } = getReducer(reducer);
    const named = frame.fields.filter((field) => include.some((name) => hasName(field, name)));
    const inputs = include.length > 0 ? named : numberFields(frame);
    const values = rowIndexes(frame).map((row) => reduce(inputs.map((field) => field.values[row] ?? null)));
    return createField(label, "number", values);
  },
  binary(frame, { binary: { operator = "+", ...operands } = {} }) {
    const apply = requireFeature(OPERATORS, "operator", operator);
    const left = readOperand(frame, operands.left);
    const right = readOperand(frame, operands.right);
    const values = left.values.map((a, row) => {
      const b = right.values[row] ?? null;
      return a === null || b === null ? null : apply(Number(a), Number(b));
    });
    return createField(`${left.name} ${operator} ${right.name}`, "number", values);
  },
};

export function calculateField(frames: Frame[], options: CalculateOptions): Frame[] {
  const calculate = requireFeature(CALCULATIONS, "calculateField mode", options.mode ?? "reduceRow");
  const isSeries = options.timeSeries !== false && frames.every(timeField);
  return (isSeries ? joinByField(frames, {}) : frames).map((frame) => {
    const { name, values } = calculate(frame, options);
    const kept = frame.fields.filter(({ type }) => !options.replaceFields || type === "time");
    return { ...frame, fields: [...kept, createField(options.alias || name, "number", values)] };
  });
}

export function reduce(
  frames: Frame[],
  options: { reducers?: string[]; mode?: string; labelsToFields?: boolean },
): Frame[] {
  const reducers = (options.reducers ?? []).map(getReducer);
  if (options.mode === "reduceFields") {
    return frames.map((frame) => {
      const inputs = frame.fields.filter(({ type }) => type !== "time");
      const fields = inputs.flatMap((field) =>
        reducers.map(({ reduce }) => ({ ...field, values: [reduce(field.values)] })),
      );
      return { ...frame, fields };
    });
  }

  const inputs = frames.flatMap(numberFields);
  const names = createField(
    "Field",
    "string",
    inputs.map(({ name }) => name),
  );
  const labels = options.labelsToFields ? labelFields(inputs.map((field) => field.labels ?? {})) : [];
  const results = reducers.map(({ label, reduce }) =>
    createField(
      label,
      "number",
      inputs.map(({ values }) => reduce(values)),
    ),
  );
  return inputs.length > 0 ? [{ refId: "reduce", fields: [names, ...labels, ...results] }] : [];
}

/** Returns one table per query, with a row for each series. The trend is shown as its reduced value. */
export function timeSeriesTable(frames: Frame[], options: Record<string, { stat?: string }>): Frame[] {
  return [...new Set(frames.map(({ refId }) => refId))].map((refId) => {
    const series = frames.filter((frame) => frame.refId === refId).flatMap(numberFields);
    const { reduce } = getReducer(lookup(options, refId)?.stat ?? "lastNotNull");
    const trend = createField(
      `Trend #${refId}`,
      "number",
      series.map(({ values }) => reduce(values)),
    );
    return { refId, fields: [...labelFields(series.map(({ labels }) => labels ?? {})), trend] };
  });
}

interface FilterOptions {
  type?: string;
  match?: string;
  filters?: { fieldName: string; config: { id: string; options?: Condition } }[];
}

export function filterByValue(frames: Frame[], { type, match, filters = [] }: FilterOptions): Frame[] {
  return frames.map((frame) => {
    const tests = filters.flatMap(({ fieldName, config }) => {
      const test = requireFeature(CONDITIONS, "filter", config.id);
      const field = findField(frame, fieldName);
      return field ? (row: number) => test(field.values[row] ?? null, config.options ?? {}) : [];
    });
    const matches = (row: number): boolean => tests[match === "all" ? "every" : "some"]((test) => test(row));
    const rows = rowIndexes(frame).filter(
      (row) => tests.length === 0 || matches(row) !== (type === "exclude"),
    );
    return selectRows(frame, rows);
  });
}
