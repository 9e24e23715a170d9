// Applies the transformations of a panel with `@grafana/data`. The library skips what it does not know, which would
// change the values, so an unknown transformation, mode, filter or reducer is an error here.

import {
  type DataFrame,
  type DataTransformerInfo,
  frameMatchers,
  getFieldMatcher,
  standardTransformers,
  transformDataFrame,
  valueMatchers,
} from "@grafana/data";
import { lookup, requireFeature, type Transformation, UnsupportedError } from "../model/schema";
import { fromDataFrames, toDataFrame } from "./dataFrames";
import { EXTRA_TRANSFORMATIONS } from "./extraTransformations";
import { DELTA_ID, getReducer } from "./reducers";

/** Repeated keys multiply the rows of a join. */
const MAX_JOINED_ROWS = 200_000;
const CALCULATION_MODES = ["reduceRow", "binary", "unary", "cumulativeFunctions", "windowFunctions", "index"];

// Tables cannot show nested frames.
const { groupToNestedTable: _nested, ...transformers } = standardTransformers;
const TRANSFORMERS: Record<string, DataTransformerInfo> = {
  ...Object.fromEntries(Object.values(transformers).map((info) => [info.id, info])),
  seriesToColumns: transformers.joinByFieldTransformer,
};

/** The options that are checked before the library gets them. */
interface CheckedOptions {
  mode?: string;
  byField?: string;
  filters?: { config: { id: string } }[];
}

/** Returns a copy of the options, in which reducers have their IDs in the library. */
function resolveReducers(options: object): CheckedOptions {
  return JSON.parse(JSON.stringify(options), (key, value) => {
    if (key === "reducer" && typeof value === "string") return getReducer(value).id;
    const isList = (key === "reducers" || key === "aggregations") && Array.isArray(value);
    return isList ? value.map((name) => getReducer(name).id) : value;
  });
}

function checkJoinSize(frames: DataFrame[], { mode, byField }: CheckedOptions): void {
  if (mode !== "inner" && mode !== "outerTabular") return;
  const isKey = getFieldMatcher(byField ? { id: "byName", options: byField } : { id: "firstTimeField" });

  const rowsByKey = new Map<unknown, number>();
  for (const frame of frames) {
    const counts = new Map<unknown, number>();
    for (const key of frame.fields.find((field) => isKey(field, frame, frames))?.values ?? [])
      counts.set(key, (counts.get(key) ?? 0) + 1);
    for (const [key, count] of counts) rowsByKey.set(key, (rowsByKey.get(key) ?? 1) * count);
  }

  if ([...rowsByKey.values()].reduce((a, b) => a + b, 0) > MAX_JOINED_ROWS)
    throw new UnsupportedError(`joins with more than ${MAX_JOINED_ROWS} rows`);
}

/**
 * `merge` and `groupingToMatrix` use names from telemetry as the keys of plain objects. A name such as `__proto__` would
 * make them write to the page's built-in objects.
 */
function checkKeys(keys: unknown[]): void {
  const inherited = keys.find((key) => String(key) in Object.prototype);
  if (inherited) throw new UnsupportedError(`the name "${inherited}" in this transformation`);
}

function checkOptions(id: string, options: CheckedOptions, frames: DataFrame[]): void {
  const fields = frames.flatMap((frame) => frame.fields);
  if (id === "merge") checkKeys(fields.map(({ name }) => name));
  if (id === "groupingToMatrix") checkKeys(fields.flatMap(({ values }) => values));
  if (id === "joinByField") checkJoinSize(frames, options);
  if (id === "calculateField" && !CALCULATION_MODES.includes(String(options.mode)))
    throw new UnsupportedError(`calculateField mode "${options.mode}"`);
  for (const { config } of options.filters ?? [])
    if (!valueMatchers.getIfExists(config.id)) throw new UnsupportedError(`filter "${config.id}"`);
}

/** Applies one transformation. The library's operators are synchronous, unlike the lookup in its registry. */
function applyTransformation(frames: DataFrame[], id: string, json: object = {}): DataFrame[] {
  const extra = lookup(EXTRA_TRANSFORMATIONS, id);
  if (extra) return extra(fromDataFrames(frames), json as never).map(toDataFrame);

  const transformer = requireFeature(TRANSFORMERS, "transformation", id);
  const options = resolveReducers({ ...transformer.defaultOptions, ...json });
  checkOptions(transformer.id, options, frames);
  if (frames.length === 0) return frames;

  const result: { frames?: DataFrame[]; error?: unknown } = {};
  transformDataFrame([(context) => transformer.operator(options, context)], frames).subscribe({
    next: (frames) => Object.assign(result, { frames }),
    error: (error) => Object.assign(result, { error }),
  });
  if (!result.frames) throw result.error;

  return result.frames.map((frame) => ({
    ...frame,
    // `filterByValue` reports the wrong length for all but the first frame.
    length: frame.fields[0]?.values.length ?? 0,
    // `groupBy` names its columns after the IDs of the reducers.
    fields: frame.fields.map((field) =>
      field.name.includes(DELTA_ID) ? { ...field, name: field.name.replace(DELTA_ID, "delta") } : field,
    ),
  }));
}

export function transformFrames(input: DataFrame[], transformations: readonly Transformation[]): DataFrame[] {
  let frames = input;
  for (const { id, disabled, filter, topic = "series", options } of transformations) {
    if (disabled || topic !== "series") continue;
    const matcher = filter && frameMatchers.getIfExists(filter.id);
    if (filter && !matcher) throw new UnsupportedError(`transformation filter "${filter.id}"`);

    const selected = matcher && filter?.options ? frames.filter(matcher.get(filter.options)) : frames;
    const others = frames.filter((frame) => !selected.includes(frame));
    frames = [...applyTransformation(selected, id, options), ...others];
  }
  return frames;
}
