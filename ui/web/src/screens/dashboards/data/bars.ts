// Converts frames to the bars of a bar chart or a histogram.

import { buildHistogram, getHistogramFields, type HistogramFields } from "@grafana/data";
import { type ColorToken, seriesColor } from "../../../lib/colors";
import { formatNumber, formatPercent, type ValueFormatter } from "../../../lib/format";
import { formatDateTime } from "../../../lib/time";
import type { ResolvedLink } from "../model/links";
import { type PanelJson, UnsupportedError } from "../model/schema";
import { toDataFrame } from "./dataFrames";
import { createDisplay } from "./display";
import { type Cell, type Field, type Frame, findField, isDrawn, numberFields, timeField } from "./frames";
import { getReducer } from "./reducers";
import { dashboardFormatter } from "./units";

/** Empty buckets are drawn only up to this number of buckets. */
const MAX_DENSE_BUCKETS = 500;

export interface Bar {
  /** The index of the series. */
  series: number;
  value: number;
  text: string;
  color: ColorToken;
  getLinks?(): ResolvedLink[] | undefined;
}

export interface BarGroup {
  name: string;
  /** The short form of a time or a bucket, for the axis. */
  label?: string;
  bars: Bar[];
}

export interface Bars {
  series: { name: string; color: ColorToken }[];
  groups: BarGroup[];
  isStacked: boolean;
  /** Values that the axis covers in addition to the data. */
  bounds: number[];
  format: ValueFormatter;
}

/** Returns the color of a series as a whole, which thresholds do not affect. */
function toSeries(field: Field, index: number): Bars["series"][number] {
  const color = createDisplay({ ...field, config: { color: field.config?.color } }, "UTC")(null).color;
  return { name: field.name, color: color ?? seriesColor(index) };
}

function toShares({ bars, ...group }: BarGroup): BarGroup {
  const total = bars.reduce((sum, { value }) => sum + Math.abs(value), 0) || 1;
  return { ...group, bars: bars.map((bar) => ({ ...bar, value: bar.value / total })) };
}

/** Returns one group per row. The rows of different frames share a group if they have the same category. */
export function toCategoryBars(frames: Frame[], { options = {} }: PanelJson, timeZone: string): Bars {
  const groups = new Map<string, BarGroup & { cell: Cell }>();
  const fields: Field[] = [];

  for (const frame of frames) {
    const category =
      findField(frame, options.xField) ??
      frame.fields.find(({ type }) => type === "string") ??
      timeField(frame);
    if (!category) throw new UnsupportedError("bar charts without a text or time field");

    const displayCategory = createDisplay(category, timeZone);
    const occurrences = new Map<Cell, number>();
    const rowGroups = category.values.map((cell) => {
      occurrences.set(cell, (occurrences.get(cell) ?? 0) + 1);
      const key = `${occurrences.get(cell)} ${cell}`;
      const label =
        category.type === "time" ? formatDateTime(Number(cell), timeZone).slice(5, 16) : undefined;
      const group = groups.get(key) ?? { cell, name: displayCategory(cell).text, label, bars: [] };
      groups.set(key, group);
      return group;
    });

    for (const field of numberFields(frame).filter((field) => field !== category && isDrawn(field))) {
      const series = fields.push(field) - 1;
      const display = createDisplay(field, timeZone);
      for (const [row, value] of field.values.entries()) {
        if (typeof value !== "number" || !Number.isFinite(value)) continue;
        const { text, color } = display(value);
        const ownColor = field.config?.color?.mode ? color : undefined;
        const getLinks = (): ResolvedLink[] | undefined => field.getLinks?.(value, text, row);
        rowGroups[row]?.bars.push({ series, value, text, color: ownColor ?? seriesColor(series), getLinks });
      }
    }
  }

  const list = [...groups.values()];
  if (frames.length > 1 && list.every(({ cell }) => typeof cell === "number"))
    list.sort((a, b) => Number(a.cell) - Number(b.cell));

  const series = fields.map(toSeries);
  if (options.stacking === "percent")
    return { series, groups: list.map(toShares), isStacked: true, bounds: [], format: formatPercent };

  const { unit, decimals, min, max, custom } = fields[0]?.config ?? {};
  return {
    series,
    groups: list,
    isStacked: options.stacking === "normal",
    bounds: [min, max, custom?.axisSoftMin, custom?.axisSoftMax].filter((bound) => typeof bound === "number"),
    format: dashboardFormatter(unit, decimals, timeZone),
  };
}

interface Bucket {
  lower: number;
  upper: number;
  counts: number[];
}

function toBuckets({ xMin, xMax, counts }: HistogramFields): Bucket[] {
  const buckets = xMin.values.map((lower, row) => ({
    lower,
    upper: xMax.values[row],
    counts: counts.map(({ values }) => values[row]),
  }));

  const size = Number(buckets[0]?.upper) - Number(buckets[0]?.lower);
  if ((Number(buckets.at(-1)?.upper) - Number(buckets[0]?.lower)) / size > MAX_DENSE_BUCKETS) return buckets;
  return buckets.flatMap((bucket, row) => {
    const length = Math.round(((buckets[row + 1]?.lower ?? bucket.upper) - bucket.upper) / size);
    const lowers = Array.from({ length }, (_, index) => bucket.upper + index * size);
    return [bucket, ...lowers.map((lower) => ({ lower, upper: lower + size, counts: [] }))];
  });
}

/** Adds up the series of a query in the format `heatmap`, each of which is a bucket. */
function sumBuckets(fields: Field[]): Bucket[] {
  const totals = new Map<number, number>();
  for (const { labels, values } of fields) {
    const upper = Number(labels?.le?.replace("Inf", "Infinity"));
    totals.set(upper, (totals.get(upper) ?? 0) + Number(getReducer("sum").reduce(values)));
  }
  const sorted = [...totals].sort(([a], [b]) => a - b);
  return sorted.map(([upper, total], index) => ({
    lower: sorted[index - 1]?.[0] ?? Math.min(0, upper),
    upper,
    counts: [total],
  }));
}

/** Counts the values of each series, unless the frames already hold buckets. */
export function toHistogramBars(
  frames: Frame[],
  { options = {} }: PanelJson,
  timeZone: string,
  isBuckets: boolean,
): Bars {
  const fields = frames.flatMap(numberFields).filter(isDrawn);
  const { unit, decimals, custom } = fields[0]?.config ?? {};
  const format = dashboardFormatter(unit, decimals, timeZone);

  // The library finds no bucket size if all values are equal.
  const isConstant = getReducer("range").reduce(fields.flatMap(({ values }) => values)) === 0;
  const bucketSize = Number(options.bucketSize) || (isConstant ? 1 : undefined);
  const counted = frames[0] && getHistogramFields(toDataFrame(frames[0]));
  const input = fields.map((field) => toDataFrame({ refId: "", fields: [field] }));
  const histogram = isBuckets ? undefined : (counted ?? buildHistogram(input, { ...options, bucketSize }));
  const buckets = histogram ? toBuckets(histogram) : sumBuckets(fields);

  const isCombined = isBuckets || (options.combine && !counted);
  const series = isCombined
    ? [{ name: "Count", color: seriesColor(0) }]
    : fields.slice(counted ? 2 : 0).map(toSeries);
  const groups = buckets.map(({ lower, upper, counts }) => ({
    name: `${format(lower)} to ${format(upper)}`,
    label: format(lower),
    bars: counts.map((value, index) => ({
      series: index,
      value,
      text: formatNumber(value),
      color: series[index]?.color ?? seriesColor(index),
    })),
  }));
  return { series, groups, isStacked: custom?.stacking?.mode === "normal", bounds: [], format: formatNumber };
}
