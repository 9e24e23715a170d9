// Formats values in Grafana's units. Unlike `lib/format.ts`, this follows the dashboard's unit and decimals.

import { formattedValueToString, getValueFormat, getValueFormats } from "@grafana/data";
import type { ValueFormatter } from "../../../lib/format";

/** All units by category, with their readable names. */
export const UNIT_CATEGORIES = getValueFormats();

export const UNIT_NAMES = UNIT_CATEGORIES.flatMap(({ submenu }) => submenu.map(({ value }) => value));

/** Returns the formatter of a unit. An unknown unit is a suffix. */
export function dashboardFormatter(
  unit: string | undefined,
  decimals: number | null | undefined,
  timeZone: string,
): ValueFormatter {
  const format = getValueFormat(toLibraryUnit(unit || "none"));
  return (value) =>
    Number.isFinite(value)
      ? formattedValueToString(format(value, decimals, undefined, timeZone))
      : String(value).replace("Infinity", "∞");
}

/** The library would take an inherited property, such as `constructor`, for a unit. */
export function toLibraryUnit(unit: string): string {
  return unit in Object.prototype ? `suffix:${unit}` : unit;
}
