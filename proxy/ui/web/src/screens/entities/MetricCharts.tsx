// A chart for each health metric of an entity.

import { ChartLine } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { EntityMetric } from "../../api/generated";
import { type MatrixData, rangeQueryRequest } from "../../api/series";
import { useApi } from "../../api/useApi";
import { earlierRange, useComparison, withEarlierSeries } from "../../charts/comparison";
import { TimeChart } from "../../charts/TimeChart";
import { EntityMetricValue, metricFormatter } from "../../components/EntityMetricValue";
import { Link } from "../../components/Link";
import { Panel, QueryResult, RequestMenu } from "../../components/Panel";
import { capitalize } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { toChartSeries } from "./chartSeries";
import "./entities.css";

const CHART_POINTS = 120;
const CHART_HEIGHT = 140;
const FULL_RANGE = [0, 1];

/** The chart's header shows the value only if the chart cannot supply one. */
export type ChartedMetric = Omit<EntityMetric, "value"> & { value?: number };

export function MetricCharts({ metrics }: { metrics: readonly ChartedMetric[] }): ReactNode {
  if (metrics.length === 0) return null;
  return (
    <div className="metric-charts">
      {metrics.map((metric) => (
        <MetricChart key={metric.title} metric={metric} />
      ))}
    </div>
  );
}

function MetricChart({ metric }: { metric: ChartedMetric }): ReactElement {
  const title = capitalize(metric.title);
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, CHART_POINTS);
  const query = useApi<MatrixData>(rangeQueryRequest("promql", metric.query, range, stepMs));
  const data = query.response?.data;
  const current = useMemo(() => toChartSeries(data, title), [data, title]);
  // Of several series, only the server knows the worst.
  const shown = current.length === 1 || metric.value === undefined ? current[0] : undefined;
  const value = shown?.points.at(-1)?.[1] ?? metric.value;

  const comparison = useComparison();
  const earlierQuery = useApi<MatrixData>(
    comparison && rangeQueryRequest("promql", metric.query, earlierRange(range, comparison), stepMs),
  );
  const earlierData = earlierQuery.response?.data;
  const series = useMemo(
    () => withEarlierSeries(current, toChartSeries(earlierData, title), comparison),
    [current, earlierData, title, comparison],
  );

  // PromQL's notes concern the author of a query, and this one comes from the definitions.
  const response = query.response && { ...query.response, infos: [] };
  const actions = (
    <>
      {shown && current.length > 1 && <span className="secondary">{shown.name}</span>}
      <strong title={shown ? "The current value" : "The worst current value"}>
        {value !== undefined && <EntityMetricValue metric={{ ...metric, value }} />}
      </strong>
      <Link
        className="button quiet small"
        href={() => screenHref("metrics", { q: metric.query })}
        aria-label="Open the query"
        title="Open the query"
      >
        <ChartLine />
      </Link>
      <RequestMenu query={query} title={title} />
    </>
  );
  return (
    <Panel title={title} actions={actions}>
      <QueryResult query={{ ...query, response }} skeletonHeight={CHART_HEIGHT}>
        {() => (
          <TimeChart
            label={title}
            series={series}
            range={range}
            stepMs={stepMs}
            earlierQuery={earlierQuery}
            height={CHART_HEIGHT}
            formatValue={metricFormatter(metric)}
            bounds={metric.unit === "ratio" && metric.role === "usage" ? FULL_RANGE : undefined}
            hasLegend={series.length > 1}
          />
        )}
      </QueryResult>
    </Panel>
  );
}
