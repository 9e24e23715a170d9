// The number of matching lines over time, stacked by level or by the values of another field.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { LOG_LEVELS, toLogLevel } from "../../api/logs";
import { type MatrixData, rangeQueryRequest, toTimeSeries } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { ChartSeries } from "../../charts/chartTypes";
import { LazyTimeChart } from "../../components/LazyTimeChart";
import { LEVEL_COLORS } from "../../components/LogLevel";
import { QueryPanel } from "../../components/Panel";
import { Swatch } from "../../components/status";
import { distinctColors } from "../../lib/colors";
import { clip, formatSeconds } from "../../lib/format";
import { chooseStepMs } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import {
  countByQuery,
  countValuesQuery,
  LEVEL_FIELD,
  OTHER_VALUES,
  type QueryField,
  SERVICE_FIELD,
} from "./logQueries";

const MAX_BARS = 120;
const CHART_HEIGHT = 96;
const MAX_VALUES = 8;
const MAX_NAME_LENGTH = 100;
const LEVEL: QueryField = { name: LEVEL_FIELD, source: "metadata", parsers: [] };

interface VolumeSeries extends ChartSeries {
  value: string;
}

/** Returns one series per level. The most severe comes first, so that its bars start at the axis. */
function toLevelSeries(data: MatrixData): VolumeSeries[] {
  const rank = ({ name }: ChartSeries): number => LOG_LEVELS.indexOf(toLogLevel(name));
  return toTimeSeries(data)
    .map(({ labels, points }) => {
      const name = Object.values(labels)[0] ?? "unknown";
      return { name, value: name, color: LEVEL_COLORS[toLogLevel(name)], points };
    })
    .sort((a, b) => rank(a) - rank(b));
}

/** Returns one series per value, the most frequent first, followed by the other values. */
function toValueSeries(data: MatrixData): VolumeSeries[] {
  const counted = toTimeSeries(data).map(({ labels, points }) => {
    const value = Object.values(labels)[0] ?? "";
    const weight = value === OTHER_VALUES ? 0 : points.reduce((sum, [, count]) => sum + count, 0);
    return { value, points, labels, weight };
  });

  const sorted = counted.toSorted((a, b) => b.weight - a.weight);
  const colors = distinctColors(
    sorted.map(({ labels, value }) => (value === OTHER_VALUES ? undefined : labels[SERVICE_FIELD])),
  );

  return sorted.map(({ value, points }, index) => ({
    name: clip(value, MAX_NAME_LENGTH),
    value,
    color: (value !== OTHER_VALUES && colors[index]) || "--neutral-fill",
    points,
  }));
}

interface VolumePanelProps {
  title?: string;
  query: string;
  /** Replaces the level with a field. `values` are its most frequent values, which `counts` loads. */
  grouping?: { field: QueryField; values: readonly string[]; counts: ApiQuery<unknown> };
  actions?: ReactNode;
  /** Called if the user selects a value in the legend. */
  onFilter(field: QueryField, value: string): void;
}

export function VolumePanel(props: VolumePanelProps): ReactElement {
  const { title = "Volume", query, grouping, actions, onFilter } = props;
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_BARS);
  const markers = useChangeMarkers(range);

  const countQuery = grouping
    ? grouping.counts.response && countValuesQuery(query, grouping.field, grouping.values, MAX_VALUES, stepMs)
    : countByQuery(query, LEVEL_FIELD, stepMs);
  const volume = useApi<MatrixData>(
    countQuery ? rangeQueryRequest("logql", countQuery, range, stepMs) : undefined,
  );
  const isLoading = volume.isLoading || (grouping?.counts.isLoading ?? false);

  const data = volume.response?.data;
  const toSeries = grouping ? toValueSeries : toLevelSeries;
  const series = useMemo(() => (data ? toSeries(data) : []), [data, toSeries]);

  const subject = grouping?.field.name ?? "level";
  const legend = series.slice(0, MAX_VALUES + 1).map(({ name, value, color }) => (
    <button
      key={value}
      type="button"
      className="button quiet small"
      disabled={value === OTHER_VALUES}
      title={value === OTHER_VALUES ? undefined : `Show only the ${subject} ${name}`}
      onClick={() => onFilter(grouping?.field ?? LEVEL, value)}
    >
      <Swatch color={color} />
      <span className="truncate">{name}</span>
    </button>
  ));

  return (
    <QueryPanel
      title={title}
      className="logs-volume"
      note={`Lines ${grouping ? `with ${subject} ` : ""}per ${formatSeconds(stepMs / 1000)}`}
      actions={
        <>
          {!grouping && <span className="logs-legend">{legend}</span>}
          {actions}
        </>
      }
      query={{ ...volume, isLoading }}
      supportingQueries={grouping && [grouping.counts]}
      skeletonHeight={CHART_HEIGHT}
    >
      {() =>
        series.length === 0 ? (
          <p className="logs-no-volume secondary" style={{ height: CHART_HEIGHT }}>
            No lines {grouping && "with this field"} in this time range
          </p>
        ) : (
          <>
            <LazyTimeChart
              label={`Log volume by ${subject}`}
              kind="bars"
              series={series}
              range={range}
              stepMs={stepMs}
              markers={markers}
              height={grouping ? 1.5 * CHART_HEIGHT : CHART_HEIGHT}
            />
            {grouping && <span className="logs-legend">{legend}</span>}
          </>
        )
      }
    </QueryPanel>
  );
}
