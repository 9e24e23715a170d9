// Charts of the requests of all services together, with the changes.

import type { ReactElement } from "react";
import type { ServiceSummary } from "../../api/generated";
import { useChangeMarkers } from "../../charts/changeMarkers";
import { LazyTimeChart } from "../../components/LazyTimeChart";
import { QueryPanel } from "../../components/Panel";
import { chooseStepMs } from "../../lib/time";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { useEarlierTraffic, useMeasureSeries } from "../services/measureSeries";
import { ERRORS, RATE } from "../services/measures";
import { allServicesCondition, excludeCaptures } from "../services/traffic";
import { useTraffic } from "../services/useTraffic";

const CHART_POINTS = 60;
const CHART_HEIGHT = 120;
const CHARTED_MEASURES = [RATE, ERRORS];

export function TrafficPanels({ services }: { services: readonly ServiceSummary[] }): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, CHART_POINTS);
  const markers = useChangeMarkers(range);
  const condition = excludeCaptures(allServicesCondition(useEnvironment()), services);
  const traffic = useTraffic(condition, [], stepMs, { hasLatency: false });
  const earlier = useEarlierTraffic(condition, [], stepMs, { hasLatency: false });
  const series = [useMeasureSeries(RATE, traffic, earlier), useMeasureSeries(ERRORS, traffic, earlier)];

  return (
    <div className="stack">
      {CHARTED_MEASURES.map(({ title, format }, index) => (
        <QueryPanel
          key={title}
          title={title}
          note="All services"
          query={traffic.rate}
          skeletonHeight={CHART_HEIGHT}
        >
          {() => (
            <LazyTimeChart
              label={title}
              series={series[index] ?? []}
              range={range}
              stepMs={stepMs}
              height={CHART_HEIGHT}
              formatValue={format}
              markers={markers}
              earlierQuery={earlier.rate}
            />
          )}
        </QueryPanel>
      ))}
    </div>
  );
}
