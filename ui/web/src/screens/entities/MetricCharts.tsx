// A chart for each health metric of an entity.

import { ChartLine } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { ApiRequest } from "../../api/client";
import type { EntityMetric } from "../../api/generated";
import { type MatrixData, rangeQueryRequest } from "../../api/series";
import { useApi } from "../../api/useApi";
import { earlierRange, useComparison, withEarlierSeries } from "../../charts/comparison";
import { TimeChart } from "../../charts/TimeChart";
import { EntityMetricValue, metricFormatter } from "../../components/EntityMetricValue";
import { Link } from "../../components/Link";
import { Panel, QueryResult, RequestMenu } from "../../components/Panel";
import { capitalize, type Labels } from "../../lib/format";
import { chooseStepMs, formatDateTime, type TimeRange } from "../../lib/time";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { type LabeledSeries, toChartSeries } from "./chartSeries";
import "./entities.css";

const CHART_POINTS = 120;
const CHART_HEIGHT = 140;
const FULL_RANGE = [0, 1];

/** The chart's header shows the value only if the chart cannot supply one. */
export type ChartedMetric = Omit<EntityMetric, "value"> & {
  value?: number;
  /** Returns a caption for the series whose value a chart's header shows. */
  describeSeries?(labels: Labels): string | undefined;
};

export function MetricCharts({ metrics }: { metrics: readonly ChartedMetric[] }): ReactNode {
  const time = formatDateTime(useTimeRange().endMs, useTimeZone());
  if (metrics.length === 0) return null;
  return (
    <div className="metric-charts">
      <p className="secondary">The figures are the latest values at {time}, not means of the time range.</p>
      {metrics.map((metric) => (
        <MetricChart key={metric.title} metric={metric} />
      ))}
    </div>
  );
}

/** Puts the last step at the end of the range, where the server evaluates the values that the tables show. */
function chartRequest(query: string, range: TimeRange, stepMs: number): ApiRequest {
  const steps = Math.ceil((range.endMs - range.startMs) / stepMs);
  return rangeQueryRequest("promql", query, { ...range, startMs: range.endMs - steps * stepMs }, stepMs, 1);
}

/** Returns the series that has the server's value, because only the server knows which direction is worse. */
function findWorst(series: readonly LabeledSeries[], value: number | undefined): LabeledSeries | undefined {
  if (value === undefined) return series[0];

  const lastTime = ({ points }: LabeledSeries): number => points.at(-1)?.[0] ?? 0;
  const distance = ({ points }: LabeledSeries): number => Math.abs((points.at(-1)?.[1] ?? Infinity) - value);
  return series.toSorted((a, b) => lastTime(b) - lastTime(a) || distance(a) - distance(b))[0];
}

function MetricChart({ metric }: { metric: ChartedMetric }): ReactElement {
  const title = capitalize(metric.title);
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, CHART_POINTS);
  const query = useApi<MatrixData>(chartRequest(metric.query, range, stepMs));
  const data = query.response?.data;
  const current = useMemo(() => toChartSeries(data, title), [data, title]);
  const shown = findWorst(current, metric.value);
  const caption = shown && metric.describeSeries?.(shown.labels);
  const isWorst = current.length > 1 && metric.value !== undefined;
  const value = shown?.points.at(-1)?.[1] ?? metric.value;

  const comparison = useComparison();
  const earlierQuery = useApi<MatrixData>(
    comparison && chartRequest(metric.query, earlierRange(range, comparison), stepMs),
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
      {shown && current.length > 1 && !caption && (
        <span className="secondary truncate metric-series" title={shown.name}>
          {shown.name}
        </span>
      )}
      <strong title={isWorst ? "The worst current value" : "The current value"}>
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
      {caption && (
        <p className="secondary truncate" title={caption}>
          {caption}
        </p>
      )}
    </Panel>
  );
}
