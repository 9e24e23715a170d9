// The duration heatmap, the rate and the errors of the spans that a query matches.

import { type ReactElement, useMemo } from "react";
import { ApiError } from "../../api/client";
import { rangeQueryRequest, type TraceMetricsData, toTimeSeries } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { ChartSeries } from "../../charts/chartTypes";
import { earlierRange, useComparison, withEarlierSeries } from "../../charts/comparison";
import { Heatmap, type HeatmapSelection } from "../../charts/Heatmap";
import { TimeChart } from "../../charts/TimeChart";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, Notice } from "../../components/status";
import { formatRate, formatSeconds } from "../../lib/format";
import { chooseStepMs, type TimeRange } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { appendStage } from "./spanQuery";
import { sumSeries, toDurationRows } from "./spanSeries";

const CHART_HEIGHT = 188;
const MAX_COLUMNS = 72;
const RATE_STAGE = "rate() by(status)";

interface SpanChartsProps {
  query: string;
  box: HeatmapSelection | undefined;
  onSelect(box: HeatmapSelection): void;
}

/** Sends no query without a range. */
function useSpanMetrics(
  query: string,
  stage: string,
  range: TimeRange | undefined,
  stepMs: number,
): ApiQuery<TraceMetricsData> {
  return useApi(
    range && rangeQueryRequest("traceql", appendStage(query, stage, "exemplars=false"), range, stepMs),
  );
}

function toRateCharts(data: TraceMetricsData = {}): { title: string; note: string; series: ChartSeries[] }[] {
  const all = toTimeSeries(data);
  const failed = all.filter(({ labels }) => labels.status === "error");
  return [
    {
      title: "Rate",
      note: "Matching spans",
      series: [{ name: "Spans", color: "--series-0", points: sumSeries(all) }],
    },
    {
      title: "Errors",
      note: failed.length > 0 ? "Failed spans" : "No failed spans",
      series: [{ name: "Failed spans", color: "--error", points: sumSeries(failed) }],
    },
  ];
}

export function SpanCharts({ query, box, onSelect }: SpanChartsProps): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_COLUMNS);
  const durations = useSpanMetrics(query, "histogram_over_time(duration)", range, stepMs);
  const rates = useSpanMetrics(query, RATE_STAGE, range, stepMs);
  const comparison = useComparison();
  const earlierRates = useSpanMetrics(
    query,
    RATE_STAGE,
    comparison && earlierRange(range, comparison),
    stepMs,
  );
  const rows = useMemo(
    () => toDurationRows(toTimeSeries(durations.response?.data ?? {})),
    [durations.response],
  );
  const rateCharts = useMemo(() => {
    const earlier = toRateCharts(earlierRates.response?.data);
    return toRateCharts(rates.response?.data).map((chart, index) => ({
      ...chart,
      series: withEarlierSeries(chart.series, earlier[index]?.series ?? [], comparison),
    }));
  }, [rates.response, earlierRates.response, comparison]);
  const shared = { range, stepMs, height: CHART_HEIGHT, markers: useChangeMarkers(range) };
  if ([durations, rates].every(({ error }) => error instanceof ApiError && error.status === 400)) {
    return (
      <Notice>
        This query has no charts, because the server cannot compute its metrics: {rates.error?.message}
      </Notice>
    );
  }
  return (
    <div className="traces-charts">
      <QueryPanel
        title="Span duration"
        note="Drag a box to compare its spans with the rest"
        query={durations}
        skeletonHeight={CHART_HEIGHT}
      >
        {() =>
          rows.length === 0 ? (
            <EmptyState title="No matching spans" />
          ) : (
            <Heatmap
              {...shared}
              label="Span duration heatmap"
              rows={rows}
              formatValue={formatSeconds}
              selection={box}
              onSelect={onSelect}
            />
          )
        }
      </QueryPanel>
      {rateCharts.map(({ title, note, series }) => (
        <QueryPanel
          key={title}
          title={title}
          note={rates.response && note}
          query={rates}
          skeletonHeight={CHART_HEIGHT}
        >
          {() => (
            <TimeChart
              {...shared}
              label={`${title} chart`}
              kind="bars"
              series={series}
              formatValue={formatRate}
              earlierQuery={earlierRates}
            />
          )}
        </QueryPanel>
      ))}
    </div>
  );
}
