// Counts stored items with SQL, estimates their size, and builds the rules that reduce them.

import type { SqlResult } from "../../api/generated";
import { escapeRegex, quote } from "../../lib/escape";

/** `itemBytes` is the compressed size in docs/reference/sizing.md. A profile's size varies too much for one figure. */
export const SIGNALS = {
  metrics: { label: "Metrics", table: "samples", items: "Samples", itemBytes: 1.21 },
  logs: { label: "Logs", table: "logs", items: "Lines", itemBytes: 21 },
  traces: { label: "Traces", table: "spans", items: "Spans", itemBytes: 24 },
  profiles: { label: "Profiles", table: "profiles", items: "Profiles", itemBytes: undefined },
} as const;
const MAX_ROWS = 500;

export type Signal = keyof typeof SIGNALS;
export type SourceColumn = "name" | "job" | "service_name";

/** A metric, job or service. */
export interface SourceRow {
  name: string;
  count: number;
  /** The uncompressed size of log lines. */
  textBytes: number;
}

export interface SourceList {
  /** The largest sources. */
  rows: SourceRow[];
  /** The number of sources and of their items, including those beyond the limit. */
  rowCount: number;
  total: number;
}

export function sourcesQuery(signal: Signal, column: SourceColumn): string {
  const textBytes = signal === "logs" ? "sum(octet_length(line))" : "0";
  const sources = `SELECT ${column} AS source, count(*) AS items, ${textBytes} AS text_bytes
    FROM ${SIGNALS[signal].table} WHERE time BETWEEN $start AND $end GROUP BY 1`;
  return `SELECT *, count(*) OVER (), sum(items) OVER () FROM (${sources}) ORDER BY items DESC LIMIT ${MAX_ROWS}`;
}

export function toSourceList({ rows }: Pick<SqlResult, "rows">): SourceList {
  const [, , , rowCount = 0, total = 0] = rows[0] ?? [];
  return {
    rows: rows.map(([name, count, textBytes]) => ({
      name: String(name ?? ""),
      count: Number(count),
      textBytes: Number(textBytes),
    })),
    rowCount: Number(rowCount),
    total: Number(total),
  };
}

/** Returns the write relabeling rule that drops the series with a label value. */
export function dropSeriesRule(label: "__name__" | "job", value: string): string {
  return `{source_labels: [${label}], regex: ${quote(escapeRegex(value))}, action: drop}`;
}

/** Returns a rules file that drops the debug lines of a service, or samples its traces. */
export function reductionRules(signal: "logs" | "traces", service: string, tenant: string): string {
  const isLogs = signal === "logs";
  const match = isLogs
    ? `{service_name=${quote(service)}} | detected_level=~"debug|trace"`
    : `{resource.service.name = ${quote(service)}}`;
  return [
    "rules:",
    `  - name: ${quote(`reduce ${service}`)}`,
    `    tenants: [${quote(tenant)}]`,
    `    match: ${quote(match)}`,
    isLogs ? "    action: drop" : "    keep: 0.1",
  ].join("\n");
}
