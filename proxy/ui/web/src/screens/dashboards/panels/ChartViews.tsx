// The time series panel with its legend, and the heatmap panel.

import { type ReactElement, useMemo, useState } from "react";
import { parseSampleValue } from "../../../api/series";
import { Heatmap, type HeatmapRow } from "../../../charts/Heatmap";
import { TimeChart } from "../../../charts/TimeChart";
import { Notice, Swatch } from "../../../components/status";
import { formatCount, NO_VALUE } from "../../../lib/format";
import { setTimeRange } from "../../../state/timeRange";
import { setParams, useParam } from "../../../state/url";
import { getReducer } from "../data/reducers";
import { dashboardFormatter } from "../data/units";
import { fillGaps, type PanelSeries, toCharts, toPanelSeries } from "./chartSeries";
import { type Spike, SpikeLinks } from "./SpikeLinks";
import { NoData } from "./ValueViews";
import type { ViewProps } from "./viewProps";

const LEGEND_ROW_HEIGHT = 18;
const MAX_LEGEND_ROWS = 200;
/** A narrower panel has its legend below the chart, even if the dashboard places it on the right. */
const MIN_SIDE_LEGEND_WIDTH = 700;
const CALCULATED_BUCKETS = 12;

export function SeriesView(props: ViewProps): ReactElement {
  const { id, title, panel, frames, queries, range, stepMs, size, timeZone, markers } = props;
  const [spike, setSpike] = useState<Spike>();
  const isolatedName = useParam(`series-${id}`);
  const all = useMemo(() => toPanelSeries(frames, timeZone), [frames, timeZone]);
  const charts = useMemo(() => {
    const isolated = all.filter(({ name }) => name === isolatedName);
    const shown = isolated.length > 0 ? isolated : all;
    const isFilled = panel.nullPointMode === "null as zero";
    return toCharts(isFilled ? shown.map((line) => fillGaps(line, stepMs)) : shown, timeZone);
  }, [all, isolatedName, panel, stepMs, timeZone]);
  if (all.length === 0) return <NoData panel={panel} />;

  const { showLegend = true, displayMode, placement, calcs = [] } = panel.options?.legend ?? {};
  const listed = all.filter(({ field }) => !field.config?.custom?.hideFrom?.legend);
  const hasLegend = showLegend && displayMode !== "hidden";
  const isBeside = placement === "right" && size.width >= MIN_SIDE_LEGEND_WIDTH;
  const textWidth = listed.reduce((sum, { name }) => sum + 7 * name.length + 32, 0);
  const lines = calcs.length > 0 ? listed.length + 1 : Math.ceil(textWidth / size.width);
  const legendHeight = hasLegend && !isBeside ? Math.min(lines * LEGEND_ROW_HEIGHT, 0.35 * size.height) : 0;
  const height = Math.floor((size.height - legendHeight) / charts.length);
  const isolate = (name: string): void =>
    setParams({ [`series-${id}`]: name === isolatedName ? undefined : name });

  return (
    <div className={`dashboard-series ${isBeside ? "beside" : ""}`}>
      <div className="fill">
        {charts.map((chart) => (
          <TimeChart
            key={chart.series[0]?.key}
            label={title || "Chart"}
            {...{ ...chart, range, stepMs, height, markers }}
            onPointAction={(index, timeMs) =>
              setSpike({ startMs: timeMs, endMs: timeMs, labels: chart.series[index]?.field.labels })
            }
            onRangeSelect={(selected) => {
              setSpike(selected);
              setTimeRange(selected);
            }}
          />
        ))}
      </div>
      {hasLegend && (
        <div className="dashboard-legend" style={isBeside ? undefined : { height: legendHeight }}>
          <Legend series={listed} {...{ calcs, isolatedName, isolate }} />
        </div>
      )}
      {spike && <SpikeLinks spike={spike} queries={queries} onClose={() => setSpike(undefined)} />}
    </div>
  );
}

function Legend(props: {
  series: PanelSeries[];
  calcs: string[];
  isolatedName: string;
  isolate(name: string): void;
}): ReactElement {
  const { series, calcs, isolatedName, isolate } = props;
  const shown = series.slice(0, MAX_LEGEND_ROWS);
  const omitted = series.length > shown.length && (
    <span>{formatCount(series.length - shown.length)} more series</span>
  );
  const renderName = ({ key, name, color }: PanelSeries): ReactElement => (
    <button
      key={key}
      type="button"
      title={name}
      aria-pressed={name === isolatedName}
      onClick={() => isolate(name)}
    >
      <Swatch color={color} />
      <span className="truncate">{name}</span>
    </button>
  );
  if (calcs.length === 0)
    return (
      <>
        {shown.map(renderName)}
        {omitted}
      </>
    );

  const reducers = [...new Set(calcs)].map(getReducer);
  return (
    <>
      <table>
        <thead>
          <tr>
            <th>Name</th>
            {reducers.map(({ label }) => (
              <th key={label}>{label.replace(" *", "")}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {shown.map((line) => (
            <tr key={line.key}>
              <td>{renderName(line)}</td>
              {reducers.map(({ label, reduce }) => {
                const value = reduce(line.field.values);
                const format = /count/i.test(label) ? formatCount : line.format;
                return <td key={label}>{value === null ? NO_VALUE : format(Number(value))}</td>;
              })}
            </tr>
          ))}
        </tbody>
      </table>
      {omitted}
    </>
  );
}

interface HeatmapCell {
  upper: number;
  timeMs: number;
  count: number;
}

/** Adds up the cells with the same bucket and time. */
function toRows(cells: HeatmapCell[], bounds: number[], lowest: number): HeatmapRow[] {
  const buckets = new Map(
    bounds.toSorted((a, b) => a - b).map((upper) => [upper, new Map<number, number>()]),
  );
  for (const { upper, timeMs, count } of cells) {
    const counts = buckets.get(upper);
    counts?.set(timeMs, (counts.get(timeMs) ?? 0) + count);
  }
  const uppers = [...buckets.keys()];
  return [...buckets].map(([upper, counts], index) => ({
    lower: uppers[index - 1] ?? lowest,
    upper,
    points: [...counts],
  }));
}

/** Treats each series as a bucket. Returns undefined if their names are not numbers. */
function bucketRows(series: PanelSeries[]): HeatmapRow[] | undefined {
  const bounds = series.map(({ field }) =>
    parseSampleValue(field.labels?.le ?? field.labels?.__bucket ?? field.name),
  );
  if (bounds.some(Number.isNaN)) return undefined;
  const cells = series.flatMap(({ points }, index) =>
    points.map(([timeMs, count]) => ({ upper: Number(bounds[index]), timeMs, count })),
  );
  return toRows(cells, bounds, Math.min(0, ...bounds));
}

/** Counts the samples of all series in buckets of equal size. */
function calculatedRows(series: PanelSeries[]): HeatmapRow[] {
  const points = series.flatMap((line) => line.points).filter(([, value]) => Number.isFinite(value));
  const values = points.map(([, value]) => value);
  const low = Number(getReducer("min").reduce(values));
  const size = Number(getReducer("range").reduce(values)) / CALCULATED_BUCKETS || 1;
  const bounds = Array.from({ length: CALCULATED_BUCKETS }, (_, index) => low + (index + 1) * size);
  const upperOf = (value: number): number => Number(bounds.find((bound) => value <= bound) ?? bounds.at(-1));
  return toRows(
    points.map(([timeMs, value]) => ({ upper: upperOf(value), timeMs, count: 1 })),
    bounds,
    low,
  );
}

export function HeatmapView({
  title,
  panel,
  frames,
  queries,
  range,
  stepMs,
  size,
  timeZone,
  markers,
}: ViewProps): ReactElement {
  const [spike, setSpike] = useState<Spike>();
  const { calculate, yAxis } = panel.options ?? {};
  const formatValue = useMemo(() => dashboardFormatter(yAxis?.unit, undefined, timeZone), [yAxis, timeZone]);
  const rows = useMemo(
    () => (calculate ? calculatedRows : bucketRows)(toPanelSeries(frames, timeZone)),
    [calculate, frames, timeZone],
  );
  if (frames.length === 0) return <NoData panel={panel} />;
  if (!rows) return <Notice tone="warning">Not supported: heatmap rows that are not numeric buckets</Notice>;

  function select({ startMs, endMs }: Spike): void {
    setSpike({ startMs, endMs });
    setTimeRange({ startMs, endMs });
  }
  return (
    <>
      <Heatmap
        label={title || "Heatmap"}
        {...{ rows, range, stepMs, formatValue, markers }}
        height={size.height}
        scaleLabel={calculate ? undefined : "Value"}
        onSelect={select}
      />
      {spike && <SpikeLinks spike={spike} queries={queries} onClose={() => setSpike(undefined)} />}
    </>
  );
}
