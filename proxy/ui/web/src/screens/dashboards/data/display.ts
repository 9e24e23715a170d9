// Applies a panel's defaults and overrides to its fields, and turns values into text and colors.

import type { ColorToken } from "../../../lib/colors";
import { NO_VALUE } from "../../../lib/format";
import { clamp } from "../../../lib/numbers";
import { interpolate, interpolateValues, type Variables, withConstants } from "../model/interpolate";
import {
  type FieldConfig,
  lookup,
  type MappingResult,
  type PanelJson,
  requireFeature,
  toRegExp,
  type ValueMapping,
} from "../model/schema";
import { CONDITIONS } from "./calculations";
import { type Cell, type Field, type Frame, hasName } from "./frames";
import { getReducer } from "./reducers";
import { transformFrames } from "./transformations";
import { dashboardFormatter } from "./units";

/** The theme's colors are readable in both themes, so they replace the named colors and their shades. */
const NAMED_COLORS: Record<string, ColorToken> = {
  green: "--ok",
  red: "--error",
  orange: "--series-1",
  yellow: "--warning-fill",
  blue: "--series-0",
  purple: "--series-3",
  text: "--text",
};
const MIN_BRIGHTNESS = 80;
const MAX_BRIGHTNESS = 180;
const COMPARISONS = {
  eq: "equal",
  neq: "notEqual",
  gt: "greater",
  gte: "greaterOrEqual",
  lt: "lower",
  lte: "lowerOrEqual",
};

const MATCHERS: Record<string, (field: Field, options: never, frame: Frame) => boolean> = {
  byName: hasName,
  byRegexp: (field, pattern: string) => toRegExp(pattern).test(field.name),
  byType: (field, type: string) => field.type === type,
  byFrameRefID: (_, refId: string, frame) => frame.refId === refId,
  byNames: (field, { names = [], mode }: { names?: string[]; mode?: string }) =>
    names.some((name) => hasName(field, name)) !== (mode === "exclude"),
  byValue(field, { reducer, op = "eq", value }: { reducer: string; op?: string; value?: number }) {
    const result = getReducer(reducer).reduce(field.values);
    if (reducer.startsWith("allIs")) return result === 1;
    return !!CONDITIONS[requireFeature(COMPARISONS, "comparison", op)]?.(result, { value });
  },
};

/** Limits the brightness of a literal color, so that it is visible in both themes. */
function toVisibleColor(channels: number[]): ColorToken {
  const [red = 0, green = 0, blue = 0] = channels;
  const brightness = 0.3 * red + 0.6 * green + 0.1 * blue;
  const shift = clamp(brightness, MIN_BRIGHTNESS, MAX_BRIGHTNESS) - brightness;
  const shifted = channels.map((channel) => Math.round(clamp(channel + shift, 0, 255)));
  return `#${shifted.map((channel) => channel.toString(16).padStart(2, "0")).join("")}`;
}

export function toColor(name: unknown): ColorToken | undefined {
  const text = String(name);
  const digits = /^#([\da-f]{2})([\da-f]{2})([\da-f]{2})/i.exec(text)?.slice(1);
  if (digits) return toVisibleColor(digits.map((pair) => Number.parseInt(pair, 16)));

  const channels = /^rgba?\((\d+),\s*(\d+),\s*(\d+)(?!\d|,\s*0\))/.exec(text)?.slice(1);
  return channels ? toVisibleColor(channels.map(Number)) : lookup(NAMED_COLORS, text.replace(/.*-/, ""));
}

function configureField(field: Field, frame: Frame, panel: PanelJson, variables: Variables): Field {
  const { defaults = {}, overrides = [] } = panel.fieldConfig ?? {};
  const config: FieldConfig = { ...defaults, custom: { ...defaults.custom } };
  // The panel's unit and name describe its numbers.
  if (field.type !== "number") Object.assign(config, { unit: undefined, displayName: undefined });

  for (const { matcher, properties = [] } of overrides) {
    const options =
      typeof matcher.options === "string" ? interpolateValues(matcher.options, variables) : matcher.options;
    const matches = requireFeature(MATCHERS, "matcher", matcher.id);
    // A name that an earlier override has set also matches.
    const renamed = { ...field, name: config.displayName || field.name };
    if (!matches(field, options as never, frame) && !matches(renamed, options as never, frame)) continue;
    for (const { id, value } of properties) {
      if (id.startsWith("custom.")) config.custom = { ...config.custom, [id.slice("custom.".length)]: value };
      else Object.assign(config, { [id]: value });
    }
  }
  if (!config.displayName) return { ...field, config };

  const labels = Object.entries(field.labels ?? {}).map(([name, value]) => [`__field.labels.${name}`, value]);
  const names = {
    "__field.name": field.sourceName,
    "__field.displayName": field.name,
    "__series.name": field.name,
  };
  const macros = withConstants(variables, { ...names, ...Object.fromEntries(labels) });
  return { ...field, config, name: interpolate(config.displayName, macros) };
}

/** Applies the transformations, and then the field options. Throws if one of them is not supported. */
export function prepareFrames(frames: Frame[], panel: PanelJson, variables: Variables): Frame[] {
  for (const { matcher } of panel.fieldConfig?.overrides ?? [])
    requireFeature(MATCHERS, "matcher", matcher.id);
  const transformations = JSON.parse(JSON.stringify(panel.transformations ?? []), (_, value) =>
    typeof value === "string" ? interpolateValues(value, variables) : value,
  );
  return transformFrames(frames, transformations).map((frame) => ({
    ...frame,
    fields: frame.fields.map((field) => configureField(field, frame, panel, variables)),
  }));
}

function applyMapping(mapping: ValueMapping, cell: Cell): MappingResult | undefined {
  if (mapping.type === "value") return cell === null ? undefined : lookup(mapping.options, String(cell));
  const { result } = mapping.options ?? {};
  if (mapping.type === "range") {
    const { from, to } = mapping.options;
    const value = cell === null || cell === "" ? Number.NaN : Number(cell);
    return value >= (from ?? -Infinity) && value <= (to ?? Infinity) ? result : undefined;
  }
  if (mapping.type === "regex") {
    const pattern = toRegExp(mapping.options.pattern);
    if (typeof cell !== "string" || !pattern.test(cell)) return undefined;
    return { ...result, text: result.text && cell.replace(pattern, result.text) };
  }
  const isInvalid = Number.isNaN(cell);
  const specials = {
    null: cell === null,
    nan: isInvalid,
    "null+nan": cell === null || isInvalid,
    empty: cell === "",
    true: cell === "true",
    false: cell === "false",
  };
  return lookup(specials, mapping.options?.match) ? result : undefined;
}

export interface DisplayValue {
  text: string;
  color?: ColorToken;
  /** The position of the value between the field's minimum and maximum, from 0 to 1. */
  fraction: number;
}

/** Returns a function that displays the values of a field. `peak` is the default maximum. */
export function createDisplay(field: Field, timeZone: string, peak = 100): (cell: Cell) => DisplayValue {
  const { unit, decimals, mappings, thresholds, color, noValue, ...bounds } = field.config ?? {};
  const isDate = field.type === "time" && !unit?.startsWith("dateTime");
  const format = dashboardFormatter(isDate ? "dateTimeAsIso" : unit, decimals, timeZone);
  const min = bounds.min ?? 0;
  const max = bounds.max ?? lookup({ percent: 100, percentunit: 1 }, unit ?? "") ?? peak;

  function colorOf(value: number, fraction: number): ColorToken | undefined {
    if (color?.mode === "fixed" || color?.mode === "shades") return toColor(color.fixedColor);
    if (color?.mode && color.mode !== "thresholds") return undefined;
    const level = thresholds?.mode === "percentage" ? fraction * 100 : value;
    const step = thresholds?.steps?.findLast(
      (step, index) => index === 0 || level >= (step.value ?? -Infinity),
    );
    return toColor(step?.color);
  }

  return (cell) => {
    // Labels are text, but a unit marks them as numbers.
    const isNumericText = !!unit && unit !== "string" && !!cell && !Number.isNaN(Number(cell));
    const value = typeof cell === "number" || isNumericText ? Number(cell) : undefined;
    const fraction = clamp(((value ?? min) - min) / (max - min) || 0, 0, 1);
    const mapped = mappings?.map((mapping) => applyMapping(mapping, cell)).find(Boolean);
    const plain = value === undefined ? (cell ?? noValue ?? NO_VALUE) : format(value);
    return {
      text: String(mapped?.text || plain),
      color: toColor(mapped?.color) ?? (cell === null ? undefined : colorOf(value ?? Number.NaN, fraction)),
      fraction,
    };
  };
}
