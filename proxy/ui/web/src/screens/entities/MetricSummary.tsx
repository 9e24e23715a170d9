// The health metrics of an entity in one line.

import type { ReactElement } from "react";
import type { EntityMetric } from "../../api/generated";
import { EntityMetricValue } from "../../components/EntityMetricValue";
import { capitalize } from "../../lib/format";
import "./entities.css";

/** An outage and restarts come first, followed by the use of resources. Values of zero come last. */
function rank({ role, value }: EntityMetric): number {
  if (role === "up") return value < 1 ? 0 : 4;
  if (value === 0) return 5;
  if (role === "restarts") return 1;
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
