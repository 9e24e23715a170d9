// Turns values into text and colors.

import {
  createTheme,
  type Field as DataField,
  formattedValueToString,
  getDisplayProcessor,
} from "@grafana/data";
import type { ColorToken } from "../../../lib/colors";
import { NO_VALUE } from "../../../lib/format";
import { clamp } from "../../../lib/numbers";
import { type FieldConfig, lookup } from "../model/schema";
import type { Cell, Field } from "./frames";
import { toLibraryUnit } from "./units";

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

/** Continuous color schemes need real colors to interpolate. */
const LITERAL_THEME = createTheme();
/** Leaves the names of colors for `toColor`. */
const NAMING_THEME = {
  ...LITERAL_THEME,
  visualization: { ...LITERAL_THEME.visualization, getColorByName: (name: string) => name },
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

export interface DisplayValue {
  text: string;
  color?: ColorToken;
  /** The position of the value between the field's minimum and maximum, from 0 to 1. */
  fraction: number;
}

/** Returns the color options for the library. Palettes color series and not values, so they give no color here. */
function toColorConfig({ color, thresholds }: FieldConfig): FieldConfig {
  const mode = color?.mode ?? "thresholds";
  if (mode.startsWith("continuous-")) return { color };
  if (mode === "fixed" || mode === "shades")
    return { color: { mode: "fixed", fixedColor: color?.fixedColor ?? "" } };
  if (mode !== "thresholds" || !thresholds?.steps?.length)
    return { color: { mode: "fixed", fixedColor: "none" } };

  const steps = thresholds.steps.map((step, index) => ({
    ...step,
    value: (index > 0 ? step.value : null) ?? -Infinity,
  }));
  return { color: { mode }, thresholds: { ...thresholds, steps } };
}

/** Returns a function that displays the values of a field. */
export function createDisplay(field: Field, timeZone: string): (cell: Cell) => DisplayValue {
  const {
    unit = "",
    decimals,
    mappings,
    noValue,
    prefix = "",
    postfix = "",
    ...options
  } = field.config ?? {};
  const unitMax = lookup({ percent: 100, percentunit: 1 }, unit);
  const min = options.min ?? (unitMax ? 0 : (field.range?.min ?? 0));
  const max = options.max ?? unitMax ?? field.range?.max ?? 100;
  // A bar starts at zero unless the panel has a minimum, because the smallest value would otherwise have no bar.
  const origin = options.min ?? Math.min(0, min);

  const config = { ...toColorConfig(options), unit: toLibraryUnit(unit), decimals, mappings, noValue };
  const state = { range: { min, max, delta: max - min } };
  const display = getDisplayProcessor({
    field: { name: field.name, type: field.type, values: [], config, state } as DataField,
    theme: config.color?.mode?.startsWith("continuous-") ? LITERAL_THEME : NAMING_THEME,
    timeZone,
  });

  return (cell) => {
    const value = display(cell);
    const text = formattedValueToString(value);
    return {
      text: cell === null ? text || NO_VALUE : `${prefix}${text}${postfix}`,
      color: toColor(value.color),
      fraction: clamp((value.numeric - origin) / (max - origin) || 0, 0, 1),
    };
  };
}
