// The health metrics of an entity in one line.

import type { ReactElement } from "react";
import type { EntityMetric } from "../../api/generated";
import { EntityMetricValue, isHigh } from "../../components/EntityMetricValue";
import { capitalize } from "../../lib/format";
import "./entities.css";

/** An outage, restarts and high values come first, followed by the use of resources. Values of zero come last. */
function rank(metric: EntityMetric): number {
  const { role, value } = metric;
  if (role === "up") return value < 1 ? 0 : 4;
  if (value === 0) return 5;
  if (role === "restarts" || isHigh(metric)) return 1;
  return role === "usage" ? 2 : 3;
}

/** Shows as many metrics as fit. */
export function MetricSummary({ metrics }: { metrics: readonly EntityMetric[] }): ReactElement {
  const ranked = metrics.toSorted((a, b) => rank(a) - rank(b));
  return (
    <span className="metric-summary">
      {ranked.map((metric) => (
        <span key={metric.title} className="row">
          <span className="secondary truncate">{capitalize(metric.title)}</span>
          <EntityMetricValue metric={metric} />
        </span>
      ))}
    </span>
  );
}
