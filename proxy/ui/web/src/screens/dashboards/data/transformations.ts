// Applies the transformations of a panel. An unknown one is an error, because skipping it would change the values.

import type { Labels } from "../../../lib/format";
import { lookup, requireFeature, type Transformation, toRegExp, UnsupportedError } from "../model/schema";
import { calculateField, filterByValue, reduce, timeSeriesTable } from "./calculations";
import {
  type Cell,
  createField,
  type Field,
  type Frame,
  findField,
  hasName,
  labelFields,
  rowIndexes,
  selectRows,
} from "./frames";
import { groupBy, groupingToMatrix, joinByField, merge } from "./joins";

const collator = new Intl.Collator("en", { numeric: true });

interface NameFilter {
  names?: string[];
  pattern?: string;
}

interface OrganizeOptions {
  excludeByName?: Record<string, boolean>;
  includeByName?: Record<string, boolean>;
  indexByName?: Record<string, number>;
  renameByName?: Record<string, string>;
}

function mapFields(frames: Frame[], map: (fields: Field[], frame: Frame) => Field[]): Frame[] {
  return frames
    .map((frame) => ({ ...frame, fields: map(frame.fields, frame) }))
    .filter(({ fields }) => fields.length > 0);
}

function filterFieldsByName(
  frames: Frame[],
  { include, exclude }: { include?: NameFilter; exclude?: NameFilter },
): Frame[] {
  const matches = (field: Field, { names = [], pattern }: NameFilter = {}): boolean =>
    names.some((name) => hasName(field, name)) || (!!pattern && toRegExp(pattern).test(field.name));
  const includesAll = !include?.names?.length && !include?.pattern;
  return mapFields(frames, (fields) =>
    fields.filter((field) => (includesAll || matches(field, include)) && !matches(field, exclude)),
  );
}

function organize(frames: Frame[], options: OrganizeOptions): Frame[] {
  const toFilter = (flags: Record<string, boolean> = {}): NameFilter => ({
    names: Object.keys(flags).filter((name) => flags[name]),
  });
  const filtered = filterFieldsByName(frames, {
    include: toFilter(options.includeByName),
    exclude: toFilter(options.excludeByName),
  });
  const rank = ({ name }: Field): number => lookup(options.indexByName, name) ?? Number.MAX_SAFE_INTEGER;
  const rename = (field: Field): Field => ({
    ...field,
    name: lookup(options.renameByName, field.name) || field.name,
  });
  return mapFields(filtered, (fields) => fields.toSorted((a, b) => rank(a) - rank(b)).map(rename));
}

function renameByRegex(frames: Frame[], { regex = "(.*)", renamePattern = "$1" }): Frame[] {
  const pattern = toRegExp(regex);
  const replaced = /^\/.*\/\w*g\w*$/.test(regex) ? new RegExp(pattern, `${pattern.flags}g`) : pattern;
  return mapFields(frames, (fields) =>
    fields.map((field) => ({ ...field, name: field.name.replace(replaced, renamePattern) })),
  );
}

export function sortBy(
  frames: Frame[],
  { sort = [] }: { sort?: { field?: string; desc?: boolean }[] },
): Frame[] {
  return frames.map((frame) => {
    const key = findField(frame, sort[0]?.field);
    if (!key) return frame;
    const toNumber = (cell: Cell = null): number =>
      cell === null || Number.isNaN(cell) ? -Number.MAX_VALUE : Number(cell);
    const compare = (a?: Cell, b?: Cell): number =>
      key.type === "string" ? collator.compare(String(a ?? ""), String(b ?? "")) : toNumber(a) - toNumber(b);
    const direction = sort[0]?.desc ? -1 : 1;
    return selectRows(
      frame,
      rowIndexes(frame).sort((a, b) => direction * compare(key.values[a], key.values[b])),
    );
  });
}

function labelsToFields(
  frames: Frame[],
  options: { mode?: string; keepLabels?: string[]; valueLabel?: string },
): Frame[] {
  const { mode, keepLabels, valueLabel = "" } = options;
  const keptLabels = ({ labels = {} }: Field): [string, string][] =>
    Object.entries(labels).filter(([name]) => !keepLabels?.length || keepLabels.includes(name));

  if (mode === "rows") {
    return mapFields(frames, (fields) => {
      const pairs = fields.flatMap(keptLabels);
      return ["label", "value"].map((name, index) =>
        createField(
          name,
          "string",
          pairs.map((pair) => pair[index] ?? null),
        ),
      );
    });
  }
  return mapFields(frames, (fields, frame) => {
    const labels = Object.fromEntries(fields.flatMap(keptLabels).filter(([name]) => name !== valueLabel));
    const unlabeled = fields.map((field) =>
      field.labels
        ? createField(lookup(field.labels, valueLabel) ?? field.sourceName, field.type, field.values)
        : field,
    );
    return [...unlabeled, ...labelFields(rowIndexes(frame).map(() => labels))];
  });
}

function parseObject(cell: Cell): Labels {
  try {
    const entries = Object.entries(JSON.parse(String(cell)));
    return Object.fromEntries(
      entries.map(([name, value]) => [name, typeof value === "string" ? value : JSON.stringify(value)]),
    );
  } catch {
    throw new UnsupportedError("extractFields from text that is not JSON");
  }
}

function extractFields(
  frames: Frame[],
  options: { source?: string; replace?: boolean; keepTime?: boolean; jsonPaths?: unknown[] },
): Frame[] {
  if (options.jsonPaths?.length) throw new UnsupportedError("extractFields with JSON paths");
  return mapFields(frames, (fields, frame) => {
    const source = findField(frame, options.source);
    if (!source) return fields;
    const kept = fields.filter(({ type }) => !options.replace || (options.keepTime && type === "time"));
    return [...kept, ...labelFields(source.values.map(parseObject))];
  });
}

function convertFieldType(
  frames: Frame[],
  options: { conversions?: { targetField?: string; destinationType?: string }[] },
): Frame[] {
  function convert(field: Field): Field {
    const type = options.conversions?.find(({ targetField }) => hasName(field, targetField))?.destinationType;
    if (!type || type === field.type) return field;
    if (type !== "number" && (type !== "string" || field.type === "time"))
      throw new UnsupportedError(`conversion to ${type}`);
    const parse = type === "number" ? Number : String;
    return {
      ...field,
      type,
      values: field.values.map((cell) => (cell === null || cell === "" ? null : parse(cell))),
    };
  }
  return mapFields(frames, (fields) => fields.map(convert));
}

function limit(frames: Frame[], { limitField = 10 }): Frame[] {
  const count = Number(limitField);
  // A negative limit keeps the last rows.
  const [start, end] = count < 0 ? [count, undefined] : [0, count];
  return frames.map((frame) => selectRows(frame, rowIndexes(frame).slice(start, end)));
}

function filterByRefId(frames: Frame[], { include = "" }): Frame[] {
  return frames.filter(
    ({ refId }) => !include || toRegExp(include.startsWith("/") ? include : `(${include})`).test(refId),
  );
}

const TRANSFORMATIONS: Record<string, (frames: Frame[], options: never) => Frame[]> = {
  calculateField,
  convertFieldType,
  extractFields,
  filterByRefId,
  filterByValue,
  filterFieldsByName,
  groupBy,
  groupingToMatrix,
  joinByField,
  labelsToFields,
  limit,
  merge,
  organize,
  reduce,
  renameByRegex,
  seriesToColumns: joinByField,
  sortBy,
  timeSeriesTable,
};

export function transformFrames(input: Frame[], transformations: readonly Transformation[] = []): Frame[] {
  let frames = input;
  for (const { id, disabled, filter, options = {} } of transformations) {
    if (disabled) continue;
    const transform = requireFeature(TRANSFORMATIONS, "transformation", id);
    if (filter && filter.id !== "byRefId") throw new UnsupportedError(`transformation filter "${filter.id}"`);

    const selected = filterByRefId(frames, { include: filter?.options });
    frames = [
      ...transform(selected, options as never),
      ...frames.filter((frame) => !selected.includes(frame)),
    ];
  }
  return frames;
}
