// The time series panel and the heatmap panel.

import { type ReactElement, useMemo, useState } from "react";
import { parseSampleValue } from "../../../api/series";
import type { ApiQuery } from "../../../api/useApi";
import { type Comparison, earlierRange, useComparison, withEarlierSeries } from "../../../charts/comparison";
import { Heatmap, type HeatmapRow } from "../../../charts/Heatmap";
import { TimeChart } from "../../../charts/TimeChart";
import { Notice } from "../../../components/status";
import { setTimeRange } from "../../../state/timeRange";
import { type Frame, timeField } from "../data/frames";
import { type PanelData, usePanelData } from "../data/load";
import { prepareFrames } from "../data/overrides";
import { getReducer } from "../data/reducers";
import { dashboardFormatter } from "../data/units";
import { type PanelSeries, toChart, toDrawnSeries, toLegendOptions, toPanelSeries } from "./chartSeries";
import { type Spike, SpikeLinks } from "./SpikeLinks";
import { NoData } from "./ValueViews";
import type { ViewProps } from "./viewProps";

/** A narrower panel has its legend below the chart, even if the dashboard places it on the right. */
const MIN_SIDE_LEGEND_WIDTH = 700;
const CALCULATED_BUCKETS = 12;

/** Loads the panel's queries for the earlier period, if the user has selected one. */
function useEarlierFrames(
  { panel, queries, variables }: ViewProps,
  comparison: Comparison | undefined,
): [Frame[], ApiQuery<PanelData>] {
  const shifted = comparison
    ? queries.map((query) => ({ ...query, range: earlierRange(query.range, comparison) }))
    : [];
  const query = usePanelData(shifted);
  const loaded = query.response?.data.frames;
  const frames = useMemo(
    () => (loaded?.length ? prepareFrames(loaded, panel, variables) : []),
    [loaded, panel, variables],
  );
  return [frames, query];
}

export function SeriesView(props: ViewProps): ReactElement {
  const { id, title, panel, frames, queries, range, stepMs, size, timeZone, markers } = props;
  const [spike, setSpike] = useState<Spike>();
  const comparison = useComparison();
  const [earlierFrames, earlierQuery] = useEarlierFrames(props, comparison);

  const chart = useMemo(() => {
    const getStepMs = (refId: string): number =>
      queries.find((query) => query.refId === refId && query.language !== "sql")?.stepMs ?? stepMs;
    const current = toDrawnSeries(frames, panel, getStepMs, timeZone);
    const earlier = toDrawnSeries(earlierFrames, panel, getStepMs, timeZone);
    return toChart(withEarlierSeries(current, earlier, comparison), timeZone);
  }, [frames, earlierFrames, comparison, panel, queries, stepMs, timeZone]);
  const legend = useMemo(() => toLegendOptions(panel), [panel]);
  if (chart.series.length === 0) return <NoData panel={panel} />;

  function selectPoint(index: number, timeMs: number): void {
    const { field, points = [], formatValue = String } = chart.series[index] ?? {};
    const [pointMs = timeMs, value = Number.NaN] =
      points.find(([time]) => time === timeMs) ?? points.find(([time]) => time > timeMs) ?? [];
    const frame = frames.find(({ fields }) => field && fields.includes(field));
    const links = field?.getLinks?.(
      value,
      formatValue(value),
      frame && timeField(frame)?.values.indexOf(pointMs),
    );
    setSpike({ startMs: timeMs, endMs: timeMs, labels: field?.labels, links });
  }

  const { showLegend = true, displayMode, placement } = panel.options?.legend ?? {};
  const isBeside = placement === "right" && size.width >= MIN_SIDE_LEGEND_WIDTH;
  // A longer step would drop points of the queries with a shorter one.
  const shortestStepMs = Math.min(
    stepMs,
    ...queries.filter(({ language }) => language !== "sql").map((query) => query.stepMs),
  );
  return (
    <>
      <TimeChart
        label={title || "Chart"}
        {...{ ...chart, range, markers, earlierQuery }}
        stepMs={shortestStepMs}
        height={size.height}
        hasMenu={false}
        hasLegend={showLegend && displayMode !== "hidden"}
        legend={{ ...legend, isBeside, isolationParam: `series-${id}` }}
        onPointAction={selectPoint}
        onRangeSelect={(selected) => {
          setSpike(selected);
          setTimeRange(selected);
        }}
      />
      {spike && <SpikeLinks spike={spike} queries={queries} onClose={() => setSpike(undefined)} />}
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
        hasMenu={false}
        scaleLabel={calculate ? undefined : "Value"}
        onSelect={select}
      />
      {spike && <SpikeLinks spike={spike} queries={queries} onClose={() => setSpike(undefined)} />}
    </>
  );
}
