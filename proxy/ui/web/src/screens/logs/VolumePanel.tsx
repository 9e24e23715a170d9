// The number of matching lines over time, stacked by level.

import { type ReactElement, useMemo } from "react";
import { LOG_LEVELS, toLogLevel } from "../../api/logs";
import { type MatrixData, rangeQueryRequest, toTimeSeries } from "../../api/series";
import { useApi } from "../../api/useApi";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { ChartSeries } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { LEVEL_COLORS } from "../../components/LogLevel";
import { QueryPanel } from "../../components/Panel";
import { Swatch } from "../../components/status";
import { formatSeconds } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { addLogFilter } from "../../query/filters";
import { useTimeRange } from "../../state/timeRange";
import { countByQuery, LEVEL_FIELD } from "./logQueries";
import { showQuery } from "./viewState";

const MAX_BARS = 120;
const CHART_HEIGHT = 96;

/** Returns one series per level. The most severe comes first, so that its bars start at the axis. */
function toLevelSeries(data: MatrixData): ChartSeries[] {
  const rank = ({ name }: ChartSeries): number => LOG_LEVELS.indexOf(toLogLevel(name));
  return toTimeSeries(data)
    .map(({ labels: { [LEVEL_FIELD]: name = "unknown" }, points }) => ({
      name,
      color: LEVEL_COLORS[toLogLevel(name)],
      points,
    }))
    .sort((a, b) => rank(a) - rank(b));
}

interface VolumePanelProps {
  title?: string;
  query: string;
  /** Called with a narrower query if the user selects a level. */
  onQuery?(query: string): void;
}

export function VolumePanel({
  title = "Volume",
  query,
  onQuery = showQuery,
}: VolumePanelProps): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_BARS);
  const markers = useChangeMarkers(range);
  const volume = useApi<MatrixData>(
    rangeQueryRequest("logql", countByQuery(query, LEVEL_FIELD, stepMs), range, stepMs),
  );
  const data = volume.response?.data;
  const series = useMemo(() => (data ? toLevelSeries(data) : []), [data]);
  const legend = series.slice(0, LOG_LEVELS.length).map(({ name, color }) => (
    <button
      key={name}
      type="button"
      className="button quiet small"
      title={`Show only the level ${name}`}
      onClick={() =>
        onQuery(
          addLogFilter(query, { name: LEVEL_FIELD, value: name, source: "metadata", isExcluded: false }),
        )
      }
    >
      <Swatch color={color} />
      {name}
    </button>
  ));
  return (
    <QueryPanel
      title={title}
      className="logs-volume"
      note={`Lines per ${formatSeconds(stepMs / 1000)}`}
      actions={<span className="logs-legend">{legend}</span>}
      query={volume}
      skeletonHeight={CHART_HEIGHT}
    >
      {() =>
        series.length === 0 ? (
          <p className="logs-no-volume secondary" style={{ height: CHART_HEIGHT }}>
            No lines in this time range
          </p>
        ) : (
          <TimeChart
            label="Log volume by level"
            kind="bars"
            series={series}
            range={range}
            stepMs={stepMs}
            markers={markers}
            height={CHART_HEIGHT}
          />
        )
      }
    </QueryPanel>
  );
}
