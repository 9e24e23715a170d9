// Formats numbers with three significant digits and a unit, and formats label sets.

import { quote } from "./escape";

export type Labels = Readonly<Record<string, string>>;
export type ValueFormatter = (value: number) => string;

/** The text for a value that is unknown. */
export const NO_VALUE = "–";

function threeDigits(value: number): string {
  return String(Number(value.toPrecision(3)));
}

/** Formats `value` in the largest of `units` that it reaches. Each unit is `base` times the previous one. */
function scale(value: number, base: number, units: readonly string[]): string {
  if (!Number.isFinite(value)) return Number.isNaN(value) ? "NaN" : value > 0 ? "+Inf" : "-Inf";
  let [scaled, index] = [value, 0];
  while (Math.abs(scaled) >= 999.5 && index < units.length - 1) [scaled, index] = [scaled / base, index + 1];
  return `${threeDigits(scaled)}${units[index]}`;
}

/** Formats `12.3k`. */
export function formatNumber(value: number): string {
  const magnitude = Math.abs(value);
  const isExtreme = Number.isFinite(value) && (magnitude >= 999.5e15 || (magnitude > 0 && magnitude < 1e-4));
  return isExtreme ? value.toExponential(2) : scale(value, 1000, ["", "k", "M", "G", "T", "P"]);
}

/** Formats an exact count, such as `1,340`. */
export function formatCount(value: number): string {
  // Adding zero turns -0 into 0.
  return (Math.round(value) + 0).toLocaleString("en-US");
}

/** Formats a count with its noun, such as `1 span` or `1,340 spans`. */
export function pluralize(count: number, noun: string, plural = `${noun}s`): string {
  return `${formatCount(count)} ${Math.round(count) === 1 ? noun : plural}`;
}

export function formatRate(perSecond: number): string {
  return `${formatNumber(perSecond)}/s`;
}

/** Formats a ratio between 0 and 1. */
export function formatPercent(ratio: number): string {
  if (!Number.isFinite(ratio)) return formatNumber(ratio);
  if (ratio >= 0.9995 && ratio < 1) return ">99.9%";
  return ratio > 0 && ratio < 0.0001 ? "<0.01%" : `${threeDigits(ratio * 100)}%`;
}

export function formatBytes(bytes: number): string {
  return scale(bytes, 1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB"]);
}

export function formatSeconds(seconds: number): string {
  const magnitude = Math.abs(seconds);
  if (seconds === 0) return "0 s";
  if (magnitude < 60 || !Number.isFinite(seconds))
    return scale(seconds * 1e9, 1000, [" ns", " µs", " ms", " s"]);
  if (magnitude < 3600) return `${threeDigits(seconds / 60)} min`;
  return magnitude < 172_800 ? `${threeDigits(seconds / 3600)} h` : `${threeDigits(seconds / 86_400)} d`;
}

/** Formats a value that may be missing. */
export function formatOptional(value: number | null | undefined, format: ValueFormatter): string {
  return value === undefined || value === null || Number.isNaN(value) ? NO_VALUE : format(value);
}

/** Formats `name{a="b", c="d"}` for display. */
export function formatLabels({ __name__: name = "", ...labels }: Labels): string {
  const pairs = Object.entries(labels).map(([label, value]) => `${label}=${quote(value)}`);
  return name && pairs.length === 0 ? name : `${name}{${pairs.join(", ")}}`;
}

/** Returns a string that identifies a label set regardless of its order. */
export function labelsKey(labels: Labels): string {
  return formatLabels(Object.fromEntries(Object.entries(labels).sort(([a], [b]) => (a < b ? -1 : 1))));
}

/** Shortens text to `maxLength` characters and marks the cut. */
export function clip(text: string, maxLength: number): string {
  return text.length > maxLength ? `${text.slice(0, maxLength).replace(/[\ud800-\udbff]$/, "")}…` : text;
}

/** Capitalizes a sentence, unless it starts with an identifier such as a metric name. */
export function capitalize(text: string): string {
  return text.replace(/^[a-z](?=[a-z]*(?:[ ,:]|$))/, (letter) => letter.toUpperCase());
}
