// The queries that the screen offers before the user has written one.

import type { SqlTable } from "../../api/sql";

export const EXAMPLES: readonly { title: string; query: string }[] = [
  {
    title: "Slowest spans",
    query: `SELECT time, service_name, name,
  duration_ns / 1e6 AS duration_ms, trace_id
FROM spans
WHERE time BETWEEN $start AND $end
ORDER BY duration_ns DESC
LIMIT 100`,
  },
  {
    title: "Log lines per minute by level",
    query: `SELECT date_trunc('minute', time) AS minute,
  level, count(*) AS lines
FROM logs
WHERE time BETWEEN $start AND $end
GROUP BY 1, 2
ORDER BY 1, 2`,
  },
  {
    title: "Errors by service version",
    query: `SELECT service_name,
  resource->>'service.version' AS version,
  sum(weight) AS errors
FROM spans
WHERE time BETWEEN $start AND $end AND status = 'error'
GROUP BY 1, 2
ORDER BY errors DESC`,
  },
  {
    title: "Log lines of failed spans",
    query: `SELECT l.time, s.name, l.line, l.trace_id
FROM logs l
JOIN spans s
  ON s.trace_id = l.trace_id AND s.span_id = l.span_id
WHERE l.time BETWEEN $start AND $end
  AND s.time BETWEEN $start AND $end AND s.status = 'error'
ORDER BY l.time DESC LIMIT 100`,
  },
  {
    title: "Metrics with the most samples",
    query: `SELECT name, count(*) AS sample_count
FROM samples
WHERE time BETWEEN $start AND $end
GROUP BY name
ORDER BY sample_count DESC LIMIT 20`,
  },
  {
    title: "Request rate from PromQL",
    query: `SELECT time, labels->>'service' AS service, value
FROM promql(
  'sum by (service) (rate(traces_spanmetrics_calls_total[5m]))',
  $start, $end, INTERVAL '1 minute')
ORDER BY time, service`,
  },
];

/** Returns a query for a few rows of a table, in the selected time range if the table has times. */
export function previewQuery({ name, columns }: SqlTable): string {
  const hasTime = columns.some((column) => column.name === "time" && column.type === "timestamp");
  return `SELECT *\nFROM ${name}\n${hasTime ? "WHERE time BETWEEN $start AND $end\n" : ""}LIMIT 100`;
}
