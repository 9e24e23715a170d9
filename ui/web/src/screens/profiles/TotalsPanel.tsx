// The totals of the selected profiles over time.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { ApiError } from "../../api/client";
import type { ProfileTotals } from "../../api/generated";
import { MIN_TOTALS_STEP_MS, toTotalPoints, totalsRequest, unitFormatter } from "../../api/profiles";
import { useApi } from "../../api/useApi";
import { useChangeMarkers } from "../../charts/changeMarkers";
import { TimeChart } from "../../charts/TimeChart";
import { QueryPanel } from "../../components/Panel";
import { serviceColor } from "../../lib/colors";
import { formatSeconds } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { readProfileService } from "../../query/profileQuery";
import { useTimeRange } from "../../state/timeRange";

const CHART_HEIGHT = 96;
const MAX_POINTS = 120;

export function TotalsPanel({ query, isLevel }: { query: string; isLevel: boolean }): ReactNode {
  const range = useTimeRange();
  const totals = useApi<ProfileTotals>(
    totalsRequest(query, range, chooseStepMs(range, MAX_POINTS, MIN_TOTALS_STEP_MS)),
  );
  const data = totals.response?.data;
  // The flame graph reports an invalid query or an empty result.
  if (data?.series.length === 0 || (totals.error instanceof ApiError && totals.error.status === 400))
    return null;
  return (
    <QueryPanel
      title="Totals"
      note={data && `${isLevel ? "Average" : "Sum"} per ${formatSeconds(data.step_ms / 1000)}`}
      query={totals}
      skeletonHeight={CHART_HEIGHT}
    >
      {(data) => <TotalsChart data={data} service={readProfileService(query)} isLevel={isLevel} />}
    </QueryPanel>
  );
}

function TotalsChart(props: { data: ProfileTotals; service: string; isLevel: boolean }): ReactElement {
  const { data, service, isLevel } = props;
  const range = useTimeRange();
  const markers = useChangeMarkers(range, service ? { service } : undefined);
  const series = useMemo(
    () => [{ name: service || "Total", color: serviceColor(service), points: toTotalPoints(data) }],
    [data, service],
  );
  return (
    <TimeChart
      label="Profile totals"
      series={series}
      range={range}
      markers={markers}
      stepMs={data.step_ms}
      kind={isLevel ? "lines" : "bars"}
      height={CHART_HEIGHT}
      formatValue={unitFormatter(data.unit)}
    />
  );
}
