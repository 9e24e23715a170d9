// Formats values in Grafana's units. Unlike `lib/format.ts`, this follows the dashboard's unit and decimals.

import type { ValueFormatter } from "../../../lib/format";
import { formatDateTime } from "../../../lib/time";
import { lookup } from "../model/schema";

type Decimals = number | null | undefined;
type UnitFormat = (value: number, decimals: Decimals, timeZone: string) => string;
/** Sizes in ascending order, each with its suffix. */
type Scale = readonly (readonly [size: number, suffix: string])[];

const SI_PREFIXES = ["n", "µ", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY_PREFIXES = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const TIME_SCALE: Scale = [
  [1e-9, " ns"],
  [1e-6, " µs"],
  [1e-3, " ms"],
  [1, " s"],
  [60, " min"],
  [3600, " hour"],
  [86_400, " day"],
  [604_800, " week"],
  [31_536_000, " year"],
];
const DURATION_SCALE: Scale = [
  [1e-3, "millisecond"],
  [1, "second"],
  [60, "minute"],
  [3600, "hour"],
  [86_400, "day"],
  [604_800, "week"],
  [2_592_000, "month"],
  [31_536_000, "year"],
];

/** Without `decimals`, a fraction gets three significant digits. */
function toFixed(value: number, decimals: Decimals): string {
  const automatic = Number.isInteger(value) ? 0 : 2 - Math.floor(Math.log10(Math.abs(value)));
  return value.toFixed(Math.max(0, Math.min(20, decimals ?? automatic)));
}

/** Formats a value that counts units of `size` on the scale. */
function scaled(scale: Scale, size = 1): UnitFormat {
  return (value, decimals) => {
    const magnitude = Math.abs(value || 1) * size;
    const [divisor = 1, suffix = ""] = scale.findLast(([step]) => step <= magnitude) ?? scale[0] ?? [];
    const text = toFixed(Number(((value * size) / divisor).toPrecision(15)), decimals);
    const isPlural = scale === TIME_SCALE && divisor >= 60 && text !== "1";
    return `${text}${suffix}${isPlural ? "s" : ""}`;
  };
}

function si(unit: string, power = 0): UnitFormat {
  const scale: Scale = SI_PREFIXES.map((prefix, index) => [1000 ** (index - 3), ` ${prefix}${unit}`]);
  return scaled(scale, 1000 ** power);
}

function binary(unit: string, power = 0): UnitFormat {
  return scaled(
    BINARY_PREFIXES.map((prefix, index) => [1024 ** index, ` ${prefix}${unit}`]),
    1024 ** power,
  );
}

function counted(unit: string, names = ["", "K", "M", "B", "T"]): UnitFormat {
  return scaled(names.map((name, index) => [1000 ** index, `${name}${unit}`]));
}

function suffixed(suffix: string, factor = 1): UnitFormat {
  return (value, decimals) => `${toFixed(Number((value * factor).toPrecision(15)), decimals)}${suffix}`;
}

function prefixed(prefix: string, format: UnitFormat): UnitFormat {
  return (...input) => `${prefix}${format(...input)}`;
}

/** Spells out a duration. Each decimal adds one smaller unit. */
function formatDuration(seconds: number, decimals: Decimals): string {
  const parts: string[] = [];
  let restMs = Math.round(Math.abs(seconds) * 1000);
  for (const [size, name] of DURATION_SCALE.toReversed()) {
    const count = Math.floor(restMs / (size * 1000));
    restMs -= count * size * 1000;
    if (count > 0 || parts.length > 0) parts.push(`${count} ${name}${count === 1 ? "" : "s"}`);
  }
  const text = parts.slice(0, (decimals ?? 0) + 1).join(", ") || "0 seconds";
  return seconds < 0 ? `${text} ago` : text;
}

function formatClockDuration(seconds: number): string {
  const whole = Math.floor(Math.abs(seconds));
  const parts = [Math.floor(whole / 3600), Math.floor(whole / 60) % 60, whole % 60];
  return `${seconds < 0 ? "-" : ""}${parts.map((part) => String(part).padStart(2, "0")).join(":")}`;
}

const formatDate: UnitFormat = (ms, _, timeZone) =>
  Math.abs(ms) < 8e15 ? formatDateTime(ms, timeZone) : String(ms);

/** Returns the units that differ only in their prefix, such as `bytes`, `kbytes` and `mbytes`. */
function family(names: string, create: (power: number) => UnitFormat): Record<string, UnitFormat> {
  return Object.fromEntries(names.split(" ").map((name, power) => [name, create(power)]));
}

function each(
  suffixes: Record<string, string>,
  create: (suffix: string) => UnitFormat,
): Record<string, UnitFormat> {
  return Object.fromEntries(Object.entries(suffixes).map(([name, suffix]) => [name, create(suffix)]));
}

const UNITS: Record<string, UnitFormat> = {
  none: suffixed(""),
  string: String,
  short: counted("", ["", " K", " Mil", " Bil", " Tri", " Quadr", " Quint"]),
  sishort: si(""),
  locale: (value, decimals) => value.toLocaleString("en", { maximumFractionDigits: decimals ?? 3 }),
  sci: (value, decimals) => value.toExponential(decimals ?? 2),
  hex: (value) => value.toString(16).toUpperCase(),
  percentunit: suffixed("%", 100),
  bool: (value) => (value ? "True" : "False"),
  bool_yes_no: (value) => (value ? "Yes" : "No"),
  bool_on_off: (value) => (value ? "On" : "Off"),
  bits: binary("b"),
  decbits: si("b"),
  binbps: binary("b/s"),
  pps: si("p/s"),
  ...family("bytes kbytes mbytes gbytes tbytes pbytes", (power) => binary("B", power)),
  ...family("decbytes deckbytes decmbytes decgbytes dectbytes decpbytes", (power) => si("B", power)),
  ...family("binBps KiBs MiBs GiBs TiBs", (power) => binary("B/s", power)),
  ...family("Bps KBs MBs GBs TBs", (power) => si("B/s", power)),
  ...family("bps Kbits Mbits Gbits Tbits", (power) => si("b/s", power)),
  ...family("watt kwatt megwatt", (power) => si("W", power)),
  ...family("watth kwatth", (power) => si("Wh", power)),
  ...each({ hertz: "Hz", volt: "V", amp: "A", joule: "J", voltamp: "VA" }, (unit) => si(unit)),
  ...each(
    { ops: " ops/s", reqps: " req/s", rps: " rd/s", wps: " wr/s", iops: " io/s", cps: " c/s" },
    counted,
  ),
  ...each({ eps: " evt/s", mps: " msg/s", recps: " rec/s", rowsps: " rows/s" }, counted),
  ...each({ opm: " ops/m", reqpm: " req/m", rpm: " rd/m", wpm: " wr/m", cpm: " c/m" }, counted),
  ...each(
    { percent: "%", humidity: " %H", celsius: " °C", fahrenheit: " °F", kelvin: " K", rotrpm: " rpm" },
    suffixed,
  ),
  ...each({ currencyUSD: "$", currencyEUR: "€", currencyGBP: "£" }, (sign) => prefixed(sign, counted(""))),
  ...family("ns µs ms s", (power) => scaled(TIME_SCALE, TIME_SCALE[power]?.[0])),
  ...family("m h d", (power) => scaled(TIME_SCALE, TIME_SCALE[power + 4]?.[0])),
  dtdurations: formatDuration,
  dtdurationms: (ms, decimals) => formatDuration(ms / 1000, decimals),
  dthms: formatClockDuration,
  clocks: scaled(TIME_SCALE),
  clockms: scaled(TIME_SCALE, 1e-3),
  dtdhms: (seconds) => `${Math.trunc(seconds / 86_400)} d ${formatClockDuration(seconds % 86_400)}`,
  dateTimeFromNow: (ms) => `${ms > Date.now() ? "in " : ""}${formatDuration((ms - Date.now()) / 1000, 0)}`,
};

const CUSTOM_UNITS: Record<string, (text: string) => UnitFormat> = {
  suffix: (text) => suffixed(` ${text.trim()}`),
  prefix: (text) => prefixed(text, suffixed("")),
  count: (text) => counted(` ${text}`),
  currency: (text) => prefixed(text, counted("")),
  time: () => formatDate,
  si(text) {
    const index = text.length > 1 ? SI_PREFIXES.indexOf(text.charAt(0)) : -1;
    return index < 0 ? si(text) : si(text.slice(1), index - 3);
  },
};

function findUnit(unit: string): UnitFormat {
  const [, kind = "", text = ""] = /^(\w+):(.*)$/s.exec(unit) ?? [];
  const known = lookup(UNITS, unit) ?? lookup(CUSTOM_UNITS, kind)?.(text);
  return known ?? (unit.startsWith("dateTime") ? formatDate : suffixed(` ${unit}`));
}

export const UNIT_NAMES = Object.keys(UNITS);

/** Returns the formatter of a unit. An unknown unit is a suffix. */
export function dashboardFormatter(
  unit: string | undefined,
  decimals: Decimals,
  timeZone: string,
): ValueFormatter {
  const format = findUnit(unit || "none");
  return (value) =>
    Number.isFinite(value) ? format(value, decimals, timeZone) : String(value).replace("Infinity", "∞");
}
