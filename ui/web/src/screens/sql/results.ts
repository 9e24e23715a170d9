// Interprets a query and formats the values of its result.

import type { SqlColumn, SqlResult } from "../../api/generated";
import { formatBytes, pluralize } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { tokenize } from "../../query/tokens";

/** Returns a notice unless the query uses both range parameters. */
export function describeUnusedRange(parameters: readonly string[]): string | undefined {
  if (parameters.length === 2) return undefined;
  return parameters[0]
    ? `Only the ${parameters[0]} of the time range applies to this query.`
    : "The time range does not apply to this query. To use it, add a condition such as time BETWEEN $start AND $end.";
}

export function toExplainQuery(query: string): string {
  return tokenize("sql", query)[0]?.text.toUpperCase() === "EXPLAIN" ? query : `EXPLAIN ${query}`;
}

export function isPlan({ columns }: SqlResult): boolean {
  return columns.map(({ name }) => name).join() === "plan_type,plan";
}

export function describeResult({ rows, stats }: SqlResult): string {
  const count = pluralize(rows.length, "row");
  if (!stats.scannedRows) return count;
  const scanned = `${pluralize(stats.scannedRows, "row")} (${formatBytes(stats.scannedBytes)})`;
  return `${count} · scanned ${scanned} · transferred ${formatBytes(stats.transferredBytes)}`;
}

/** Returns the text of a value that is not NULL. */
export function valueText(value: unknown): string {
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

/** Like `valueText`, but shows a timestamp in `timeZone`, with all digits of its fraction. */
export function cellText({ type }: SqlColumn, value: unknown, timeZone: string): string {
  const text = valueText(value);
  const timeMs = type === "timestamp" ? Date.parse(text) : Number.NaN;
  return Number.isNaN(timeMs) ? text : formatDateTime(timeMs, timeZone) + (/\.\d+/.exec(text)?.[0] ?? "");
}

/** Returns the value if it is a trace ID in a column such as `trace_id` or `l.trace_id`. */
export function toTraceId({ name }: SqlColumn, value: unknown): string | undefined {
  const isTraceId = /(^|[._])trace_id$/.test(name) && typeof value === "string";
  return isTraceId && /^([\da-f]{16}){1,2}$/i.test(value) ? value : undefined;
}
