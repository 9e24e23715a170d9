// Charts of the rate, error ratio and latency of one service, with its changes.

import { type ReactElement, useMemo } from "react";
import type { MapNode, ServiceId } from "../../api/generated";
import { serviceLabels } from "../../api/serviceId";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { ChartMarker, ChartSeries } from "../../charts/chartTypes";
import { earlierRange, useComparison, withEarlierSeries } from "../../charts/comparison";
import { TimeChart } from "../../charts/TimeChart";
import { QueryPanel } from "../../components/Panel";
import { formatOptional } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { openRelated } from "../../related/relatedLink";
import { useTimeRange } from "../../state/timeRange";
import { LATENCY, MEASURES, type Measure } from "./measures";
import { SERVICE_NAME } from "./traffic";
import { type TrafficResult, useTraffic } from "./useTraffic";

const CHART_POINTS = 90;

/** @param props.condition Selects the spans of the service. */
export function TrafficCharts({ service, condition }: { service: MapNode; condition: string }): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, CHART_POINTS);
  const traffic = useTraffic(condition, [SERVICE_NAME], stepMs);
  const markers = useChangeMarkers(range, service);

  const comparison = useComparison();
  const earlier = useTraffic(comparison && condition, [SERVICE_NAME], stepMs, {
    range: comparison && earlierRange(range, comparison),
  });

  return (
    <div className="columns">
      {MEASURES.map((measure) => (
        <QueryPanel
          key={measure.series}
          title={measure.title}
          note={`${formatOptional(measure.read(service), measure.format)} overall`}
          query={measure === LATENCY ? traffic.p95 : traffic.rate}
          skeletonHeight={160}
        >
          {() => <MeasureChart {...{ service, measure, traffic, earlier, stepMs, markers }} />}
        </QueryPanel>
      ))}
    </div>
  );
}

interface MeasureChartProps {
  service: ServiceId;
  measure: Measure;
  traffic: TrafficResult;
  earlier: TrafficResult;
  stepMs: number;
  markers: readonly ChartMarker[];
}

function toSeries(byService: TrafficResult["byService"], { title, color, series }: Measure): ChartSeries[] {
  return [...byService.values()].map((all) => ({ name: title, color, points: all[series] }));
}

function MeasureChart({
  service,
  measure,
  traffic,
  earlier,
  stepMs,
  markers,
}: MeasureChartProps): ReactElement {
  const comparison = useComparison();
  const series = useMemo(
    () =>
      withEarlierSeries(
        toSeries(traffic.byService, measure),
        toSeries(earlier.byService, measure),
        comparison,
      ),
    [traffic.byService, earlier.byService, measure, comparison],
  );

  return (
    <TimeChart
      label={measure.title}
      series={series}
      range={useTimeRange()}
      stepMs={stepMs}
      formatValue={measure.format}
      markers={markers}
      earlierQuery={measure === LATENCY ? earlier.p95 : earlier.rate}
      onPointAction={(_, timeMs) => openRelated({ series: serviceLabels(service), timeMs })}
    />
  );
}
