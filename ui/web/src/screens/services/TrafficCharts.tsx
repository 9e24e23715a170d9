// Charts of the rate, error ratio and latency of one service, with its changes.

import type { ReactElement } from "react";
import type { MapNode, ServiceId } from "../../api/generated";
import { serviceLabels } from "../../api/serviceId";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { ChartMarker } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { QueryPanel } from "../../components/Panel";
import { formatOptional } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { openRelated } from "../../related/relatedLink";
import { useTimeRange } from "../../state/timeRange";
import { useEarlierTraffic, useMeasureSeries } from "./measureSeries";
import { LATENCY, MEASURES, type Measure } from "./measures";
import { SERVICE_NAME } from "./traffic";
import { type TrafficResult, useTraffic } from "./useTraffic";

const CHART_POINTS = 90;

/** @param props.condition Selects the spans of the service. */
export function TrafficCharts({ service, condition }: { service: MapNode; condition: string }): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, CHART_POINTS);
  const traffic = useTraffic(condition, [SERVICE_NAME], stepMs);
  const earlier = useEarlierTraffic(condition, [SERVICE_NAME], stepMs);
  const markers = useChangeMarkers(range, service);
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

function MeasureChart({
  service,
  measure,
  traffic,
  earlier,
  stepMs,
  markers,
}: MeasureChartProps): ReactElement {
  const series = useMeasureSeries(measure, traffic, earlier);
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
