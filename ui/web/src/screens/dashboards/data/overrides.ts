// Applies a panel's transformations to its frames, and then its defaults and overrides to their fields.

import { type Field as DataField, type DataFrame, fieldMatchers } from "@grafana/data";
import { interpolate, interpolateValues, type Variables, withConstants } from "../model/interpolate";
import { resolveLinks } from "../model/links";
import {
  type FieldConfig,
  type FieldOverride,
  type PanelJson,
  UnsupportedError,
  withPath,
} from "../model/schema";
import { fromDataField, toDataFrame } from "./dataFrames";
import { type Cell, type Field, type Frame, numberFields, timeField, type ValueRange } from "./frames";
import { getReducer } from "./reducers";
import { transformFrames } from "./transformations";

interface Override extends Pick<FieldOverride, "properties"> {
  matches(field: DataField, frame: DataFrame, frames: DataFrame[]): boolean;
}

function compileOverride({ matcher, properties }: FieldOverride, variables: Variables): Override {
  const info = fieldMatchers.getIfExists(matcher.id);
  if (!info) throw new UnsupportedError(`matcher "${matcher.id}"`);

  const options = matcher.options ?? info.defaultOptions;
  if (typeof options === "string")
    return { properties, matches: info.get(interpolateValues(options, variables)) };
  const reducer = options?.reducer && getReducer(options.reducer).id;
  return { properties, matches: info.get({ ...options, reducer }) };
}

/** Returns the macros that describe a field in its display name and its links. */
function fieldMacros({ name, sourceName, labels = {} }: Field): Record<string, string> {
  const labelMacros = Object.entries(labels).map(([label, value]) => [`__field.labels.${label}`, value]);
  return {
    "__field.name": sourceName,
    "__field.displayName": name,
    "__series.name": name,
    ...Object.fromEntries(labelMacros),
  };
}

/** Returns the macros that describe a value, and the other values of its row. */
function valueMacros(frame: Frame, cell: Cell, text: string, row = -1): Record<string, string> {
  const cells = frame.fields.flatMap(({ name, sourceName, values }, index) => {
    const keys = [`[${index}]`, ...[sourceName, name].flatMap((key) => [`.${key}`, `["${key}"]`])];
    return row < 0 ? [] : keys.map((key) => [`__data.fields${key}`, String(values[row] ?? "")]);
  });
  return {
    "__value.raw": String(cell ?? ""),
    "__value.numeric": String(Number(cell)),
    "__value.text": text,
    "__value.time": String(timeField(frame)?.values.at(row) ?? ""),
    ...Object.fromEntries(cells),
  };
}

function configureField(
  source: DataField,
  frame: DataFrame,
  frames: DataFrame[],
  { defaults, overrides, variables }: { defaults: FieldConfig; overrides: Override[]; variables: Variables },
): Field {
  const field = fromDataField(source, frame, frames);
  // The panel's display name describes its numbers. Options that a transformation has set take precedence.
  const displayName =
    field.config?.displayName ?? (field.type === "number" ? defaults.displayName : undefined);
  let config: FieldConfig = { ...defaults, ...field.config, displayName };

  for (const { matches, properties = [] } of overrides) {
    // A name that an earlier override has set also matches.
    const renamed = config.displayName && {
      ...source,
      state: {},
      config: { displayName: config.displayName },
    };
    if (!matches(source, frame, frames) && !(renamed && matches(renamed, frame, frames))) continue;
    for (const { id, value } of properties) config = withPath(config, id, value);
  }

  if (!config.displayName) return { ...field, config };
  return {
    ...field,
    config,
    name: interpolate(config.displayName, withConstants(variables, fieldMacros(field))),
  };
}

function findRange(fields: Field[]): ValueRange {
  const range = { min: Infinity, max: -Infinity };
  for (const { values } of fields) {
    for (const value of values) {
      if (typeof value !== "number" || !Number.isFinite(value)) continue;
      range.min = Math.min(range.min, value);
      range.max = Math.max(range.max, value);
    }
  }
  return range.min <= range.max ? range : { min: 0, max: 100 };
}

/** Throws if a transformation or a matcher is not supported, even without frames. */
export function prepareFrames(input: Frame[], panel: PanelJson, variables: Variables): Frame[] {
  const defaults = panel.fieldConfig?.defaults ?? {};
  const overrides = (panel.fieldConfig?.overrides ?? [])
    .filter(({ matcher }) => (matcher.scope ?? "series") === "series")
    .map((json) => compileOverride(json, variables));
  const transformations = JSON.parse(JSON.stringify(panel.transformations ?? []), (_, value) =>
    typeof value === "string" ? interpolateValues(value, variables) : value,
  );

  const transformed = transformFrames(input.map(toDataFrame), transformations);
  const frames = transformed.map((frame) => ({
    refId: frame.refId ?? "",
    fields: frame.fields.map((field) =>
      configureField(field, frame, transformed, { defaults, overrides, variables }),
    ),
  }));

  const panelRange = findRange(frames.flatMap(numberFields));
  for (const frame of frames) {
    for (const field of frame.fields) {
      const { fieldMinMax, links } = field.config ?? {};
      field.range = fieldMinMax ? findRange([field]) : panelRange;
      if (!links?.length) continue;
      field.getLinks = (cell, text, row) =>
        resolveLinks(
          links,
          withConstants(variables, { ...fieldMacros(field), ...valueMacros(frame, cell, text, row) }),
        );
    }
  }
  return frames;
}
