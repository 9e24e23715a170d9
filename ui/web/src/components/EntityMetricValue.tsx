// The value of an entity's health metric.

import { TriangleAlert } from "lucide-react";
import type { ReactElement } from "react";
import type { EntityMetric, MetricRole } from "../api/generated";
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
  ["bytes_per_second", (value) => `${formatBytes(value)}/s`],
]);

/** The ratios from which a value is highlighted, even if it has always been that high and so has no finding. */
const HIGH_RATIOS: Partial<Record<MetricRole, number>> = { usage: 0.9, waiting: 0.5 };

export function isHigh({ role, unit, value }: EntityMetric): boolean {
  return unit === "ratio" && value >= (HIGH_RATIOS[role] ?? Number.POSITIVE_INFINITY);
}

export function metricFormatter({ unit }: Pick<EntityMetric, "unit">): ValueFormatter {
  return UNIT_FORMATTERS.get(unit) ?? formatNumber;
}

/** Shows an availability of 0 or 1, and a past expiry, as a word. */
export function EntityMetricValue({ metric }: { metric: EntityMetric }): ReactElement {
  const { role, unit, value } = metric;
  if (role === "expiry" && value <= 0) return <span className="text-error">Expired</span>;
  if (role === "up" && value === 0) return <span className="text-error">Down</span>;
  if (role === "up" && value === 1 && !unit) return <span>Up</span>;

  const text = metricFormatter(metric)(value);
  if (!isHigh(metric)) return <span className="numeric">{text}</span>;
  return (
    <span className="row numeric text-warning">
      <TriangleAlert role="img" aria-label="High" />
      {text}
    </span>
  );
}
