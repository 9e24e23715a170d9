// The transformations that combine frames or rows.

import { UnsupportedError } from "../model/schema";
import {
  type Cell,
  createField,
  type Field,
  type Frame,
  findField,
  rowIndexes,
  selectRows,
  timeField,
} from "./frames";
import { getReducer } from "./reducers";

/** Repeated keys multiply the rows of a join. */
const MAX_JOINED_ROWS = 200_000;

/** Returns the indexes of the rows that have the same values in the key fields. */
function groupRows(frame: Frame, keys: readonly (Field | undefined)[]): Map<string, number[]> {
  const groups = new Map<string, number[]>();
  for (const row of rowIndexes(frame)) {
    const key = JSON.stringify(keys.map((field) => field?.values[row]));
    const rows = groups.get(key) ?? [];
    rows.push(row);
    groups.set(key, rows);
  }
  return groups;
}

/** Combines the rows that agree in the fields that all frames have, unless their other values conflict. */
export function merge(frames: Frame[]): Frame[] {
  if (frames.length < 2) return frames;
  const columns = new Map<string, Field>();
  for (const field of frames.flatMap(({ fields }) => fields)) {
    const { name } = columns.get(field.sourceName) ?? field;
    // A column of several series must not have the name of one of them.
    columns.set(field.sourceName, { ...field, name: name === field.name ? name : field.sourceName });
  }
  const keys = [...columns.keys()].filter((name) => frames.every((frame) => findField(frame, name)));

  const rows: Map<string, Cell>[] = [];
  const rowsByKey = new Map<string, Map<string, Cell>[]>();
  for (const frame of frames) {
    for (const index of rowIndexes(frame)) {
      const row = new Map(frame.fields.map(({ sourceName, values }) => [sourceName, values[index] ?? null]));
      const key = JSON.stringify(keys.map((name) => row.get(name)));
      const candidates = rowsByKey.get(key) ?? [];
      const matches = candidates.filter((other) =>
        [...row].every(([name, cell]) => (other.get(name) ?? cell) === cell),
      );
      for (const match of matches) for (const [name, cell] of row) match.set(name, cell);
      if (matches.length > 0) continue;
      rows.push(row);
      rowsByKey.set(key, [...candidates, row]);
    }
  }

  const fields = [...columns].map(([name, field]) => ({
    ...field,
    values: rows.map((row) => row.get(name) ?? null),
  }));
  return [{ refId: "merge", fields }];
}

export function joinByField(frames: Frame[], options: { byField?: string; mode?: string }): Frame[] {
  const inputs = frames.flatMap((frame) => {
    const key = options.byField ? findField(frame, options.byField) : timeField(frame);
    return key ? { frame, key, groups: groupRows(frame, [key]) } : [];
  });
  const [first] = inputs;
  if (!first || frames.length < 2) return frames;

  const allKeys = [...new Set(inputs.flatMap(({ key }) => key.values))];
  if (first.key.type !== "string") allKeys.sort((a, b) => Number(a) - Number(b));

  // Each output row holds the row of every input, or -1. The default mode keeps the last row of a repeated key.
  const keepsRepeats = options.mode === "inner" || options.mode === "outerTabular";
  let rowCount = 0;
  const rows = allKeys.flatMap((key) => {
    let combinations: number[][] = [[]];
    for (const { groups } of inputs) {
      const found = groups.get(JSON.stringify([key])) ?? (options.mode === "inner" ? [] : [-1]);
      const kept = keepsRepeats ? found : found.slice(-1);
      if (rowCount + combinations.length * kept.length > MAX_JOINED_ROWS)
        throw new UnsupportedError(`joins with more than ${MAX_JOINED_ROWS} rows`);
      combinations = combinations.flatMap((sources) => kept.map((row) => [...sources, row]));
    }
    rowCount += combinations.length;
    return combinations.map((sources) => ({ key, sources }));
  });

  const fields = inputs.flatMap(({ frame, key }, input) => {
    const others = { ...frame, fields: frame.fields.filter((field) => field !== key) };
    return selectRows(
      others,
      rows.map(({ sources }) => sources[input] ?? -1),
    ).fields;
  });
  const numbered = fields.map((field) => {
    const namesakes = fields.filter(({ name }) => name === field.name);
    return namesakes.length > 1 ? { ...field, name: `${field.name} ${namesakes.indexOf(field) + 1}` } : field;
  });
  return [
    { refId: "joinByField", fields: [{ ...first.key, values: rows.map(({ key }) => key) }, ...numbered] },
  ];
}

interface GroupByOptions {
  fields?: Record<string, { operation?: string | null; aggregations?: string[] }>;
}

export function groupBy(frames: Frame[], { fields: settings = {} }: GroupByOptions): Frame[] {
  if (!Object.values(settings).some(({ operation }) => operation === "groupby")) return frames;
  return frames.flatMap((frame) => {
    const withOperation = (operation: string): Field[] =>
      frame.fields.filter(({ name }) => settings[name]?.operation === operation);
    const keys = withOperation("groupby");
    if (keys.length === 0) return [];

    const groups = [...groupRows(frame, keys).values()];
    const keyFields = selectRows(
      { ...frame, fields: keys },
      groups.map((rows) => rows[0] ?? -1),
    ).fields;
    const aggregates = withOperation("aggregate").flatMap((field) =>
      (settings[field.name]?.aggregations ?? []).map((name) => {
        const { reduce } = getReducer(name);
        const values = groups.map((rows) => reduce(rows.map((row) => field.values[row] ?? null)));
        return createField(`${field.name} (${name})`, /count/i.test(name) ? "number" : field.type, values);
      }),
    );
    return { ...frame, fields: [...keyFields, ...aggregates] };
  });
}

export function groupingToMatrix(frames: Frame[], options: Record<string, string | undefined>): Frame[] {
  const { columnField = "Time", rowField = "Time", valueField = "Value", emptyValue } = options;
  const [frame] = frames;
  if (!frame) return frames;
  const [columns, rows, cells] = [columnField, rowField, valueField].map((name) => findField(frame, name));
  if (frames.length > 1 || !columns || !rows || !cells)
    throw new UnsupportedError("groupingToMatrix of this result");

  const groups = groupRows(frame, [rows, columns]);
  const rowKeys = [...new Set(rows.values)];
  const fields = [...new Set(columns.values)].map((column) => {
    const indexes = rowKeys.map((row) => groups.get(JSON.stringify([row, column]))?.at(-1) ?? -1);
    const values = indexes.map((index) => cells.values[index] ?? (emptyValue === "zero" ? 0 : null));
    return createField(String(column), cells.type, values);
  });
  return [{ ...frame, fields: [createField(`${rowField}\\${columnField}`, rows.type, rowKeys), ...fields] }];
}
