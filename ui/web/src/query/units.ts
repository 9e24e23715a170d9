// Infers the unit of a query's result from its functions and from the naming conventions of metrics.

import type { RangeQueryLanguage } from "../api/series";
import {
  formatBytes,
  formatNumber,
  formatPercent,
  formatRate,
  formatSeconds,
  type ValueFormatter,
} from "../lib/format";
import { findSelectors } from "./promql";
import { tokenize } from "./tokens";

const FORMATTERS = {
  number: formatNumber,
  rate: formatRate,
  ratio: (value) => (Number.isFinite(value) ? formatPercent(value) : formatNumber(value)),
  seconds: formatSeconds,
  milliseconds: (value) => formatSeconds(value / 1000),
  bytes: formatBytes,
  byteRate: (value) => `${formatBytes(value)}/s`,
} satisfies Record<string, ValueFormatter>;

export type Unit = keyof typeof FORMATTERS;

/** The unit of a value's change per second. Seconds per second, such as CPU cores, are a plain number. */
const RATE_UNITS: Partial<Record<Unit, Unit>> = { number: "rate", bytes: "byteRate" };
/** Functions whose result does not have the unit of their argument. */
const UNITLESS_FUNCTIONS =
  /\b(count|count_values|group|absent|changes|resets|timestamp|sgn|sqrt|exp|ln|log2|log10|(histogram_)?stdvar|(count|present|absent|stdvar)_over_time) (\(|by|without)|\bbool\b/;
const RATE_FUNCTIONS = /\b(i?rate|deriv)\b/;

function unitOfName(metric: string): Unit {
  const name = metric.replace(/_(total|sum|bucket)$/, "");
  if (/(timestamp|(start|boot)_time|node_time)_seconds$/.test(name)) return "number";
  // The name of a recording rule ends with its operations.
  if (/:ratio\w*$/.test(name)) return "ratio";
  // The latency of span metrics is in seconds, although its name has no unit.
  if (name === "traces_spanmetrics_latency") return "seconds";
  return (
    (["seconds", "milliseconds", "bytes", "ratio"] as const).find((unit) => name.endsWith(`_${unit}`)) ??
    "number"
  );
}

function promqlUnit(query: string, code: string): Unit {
  const names = findSelectors(query).map(({ name }) => name);
  const [first = "", second = ""] = names;
  const unit = unitOfName(first);
  const divisions = code.split("/").length - 1;
  if (UNITLESS_FUNCTIONS.test(code) || /[*^%]/.test(code) || divisions > 1) return "number";
  if (/\bhistogram_fraction\b/.test(code)) return "ratio";
  if (divisions === 1) {
    if (names.length !== 2) return "number";
    if (first.endsWith("_sum") && second.endsWith("_count")) return unit;
    const isShare = first === second || /_bucket$|error|fail/.test(first);
    return isShare || (unit !== "number" && unit === unitOfName(second)) ? "ratio" : "number";
  }
  if (names.some((name) => unitOfName(name) !== unit)) return "number";
  if (/\bhistogram_(quantile|avg|stddev)\b/.test(code)) return unit;
  const counted = first.endsWith("_bucket") || /\bhistogram_count\b/.test(code) ? "number" : unit;
  return RATE_FUNCTIONS.test(code) ? (RATE_UNITS[counted] ?? "number") : counted;
}

/** Returns the unit of a LogQL or TraceQL query. */
function pipelineUnit(code: string): Unit {
  if (/[*/]|\b(count|histogram_over_time)\b/.test(code)) return "number";
  if (/\bbytes_rate\b/.test(code)) return "byteRate";
  const isBytes = /\b(bytes_over_time|unwrap bytes \()/.test(code);
  const isDuration = /_over_time \( (span:)?duration\b|\bunwrap duration(_seconds)? \(/.test(code);
  const unit = isBytes ? "bytes" : isDuration ? "seconds" : "number";
  return RATE_FUNCTIONS.test(code) ? (RATE_UNITS[unit] ?? "number") : unit;
}

/** Returns the unit of the result, or a plain number if it is uncertain. */
export function inferUnit(language: RangeQueryLanguage, query: string): Unit {
  const tokens = tokenize(language, query).filter(({ kind }) => kind !== "string");
  const code = tokens.map(({ text }) => text).join(" ");
  return language === "promql" ? promqlUnit(query, code) : pipelineUnit(code);
}

export function unitFormatter(unit: Unit): ValueFormatter {
  return FORMATTERS[unit];
}

/** Returns the formatter for the bounds of a histogram's buckets, and for the values of its exemplars. */
export function observationFormatter(metric: string): ValueFormatter {
  return FORMATTERS[unitOfName(metric)];
}
