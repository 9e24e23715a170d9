// A chart for each health metric of an entity.

import { ChartLine } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { EntityMetric } from "../../api/generated";
import { type MatrixData, rangeQueryRequest, toTimeSeries } from "../../api/series";
import { useApi } from "../../api/useApi";
import type { ChartSeries } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { EntityMetricValue, metricFormatter } from "../../components/EntityMetricValue";
import { Link } from "../../components/Link";
import { Panel, QueryResult, RequestMenu } from "../../components/Panel";
import { seriesColor } from "../../lib/colors";
import { capitalize } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { buildLegend } from "../metrics/legend";
import "./entities.css";

const CHART_POINTS = 120;
const CHART_HEIGHT = 140;

export function MetricCharts({ metrics }: { metrics: readonly EntityMetric[] }): ReactNode {
  if (metrics.length === 0) return null;
  return (
    <div className="metric-charts">
      {metrics.map((metric) => (
        <MetricChart key={metric.title} metric={metric} />
      ))}
    </div>
  );
}

/** Names each series by the values of the labels in which the series differ. */
function toChartSeries(data: MatrixData | undefined, title: string): ChartSeries[] {
  const { rows, distinctNames } = buildLegend(toTimeSeries(data ?? {}), title);
  return rows.map(({ labels, points }, index) => ({
    name: rows.length === 1 ? title : distinctNames.flatMap((name) => labels[name] ?? []).join(" "),
    color: seriesColor(index),
    points,
  }));
}

function MetricChart({ metric }: { metric: EntityMetric }): ReactElement {
  const title = capitalize(metric.title);
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, CHART_POINTS);
  const query = useApi<MatrixData>(rangeQueryRequest("promql", metric.query, range, stepMs));
  const data = query.response?.data;
  const series = useMemo(() => toChartSeries(data, title), [data, title]);

  // PromQL's notes concern the author of a query, and this one comes from the definitions.
  const response = query.response && { ...query.response, infos: [] };
  const actions = (
    <>
      <strong title="The worst current value">
        <EntityMetricValue metric={metric} />
      </strong>
      <Link
        className="button quiet small"
        href={() => screenHref("metrics", { q: metric.query })}
        aria-label="Open the query"
        title="Open the query"
      >
        <ChartLine />
      </Link>
      <RequestMenu query={{ request: query.request, response: undefined }} title={title} />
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
            height={CHART_HEIGHT}
            formatValue={metricFormatter(metric)}
            hasLegend={series.length > 1}
          />
        )}
      </QueryResult>
    </Panel>
  );
}
