// The value of an entity's health metric.

import type { ReactElement } from "react";
import type { EntityMetric } from "../api/generated";
import {
  formatBytes,
  formatNumber,
  formatPercent,
  formatRate,
  formatSeconds,
  type ValueFormatter,
} from "../lib/format";

const UNIT_FORMATTERS = new Map<string | undefined, ValueFormatter>([
  ["ratio", formatPercent],
  ["bytes", formatBytes],
  ["seconds", formatSeconds],
  ["cores", (value) => `${formatNumber(value)} ${value === 1 ? "core" : "cores"}`],
  ["per_second", formatRate],
]);

export function metricFormatter({ unit }: Pick<EntityMetric, "unit">): ValueFormatter {
  return UNIT_FORMATTERS.get(unit) ?? formatNumber;
}

/** Shows an availability of 0 or 1, and a past expiry, as a word. */
export function EntityMetricValue({ metric }: { metric: EntityMetric }): ReactElement {
  const { role, unit, value } = metric;
  if (role === "expiry" && value <= 0) return <span className="text-error">Expired</span>;
  if (role === "up" && value === 0) return <span className="text-error">Down</span>;
  if (role === "up" && value === 1 && !unit) return <span>Up</span>;
  return <span className="numeric">{metricFormatter(metric)(value)}</span>;
}
