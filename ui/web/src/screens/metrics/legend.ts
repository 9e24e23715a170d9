// Names the series of a result by the labels in which they differ, and summarizes their values.

import type { SeriesPoint, TimeSeries } from "../../api/series";
import { type ColorToken, distinctColors, seriesColor } from "../../lib/colors";
import { formatLabels, type Labels, labelsKey } from "../../lib/format";

const SERVICE_LABELS = ["service", "service_name", "resource.service.name"];

export interface LegendRow extends TimeSeries {
  /** Identifies the series in the URL. */
  key: string;
  name: string;
  color: ColorToken;
  last?: number;
  min?: number;
  mean?: number;
  max?: number;
}

export interface Legend {
  rows: LegendRow[];
  /** The labels that all series have in common, if there are several series. */
  sharedLabels: Labels;
  /** The names of the other labels. */
  distinctNames: string[];
}

export function labelValue(labels: Labels, name: string): string | undefined {
  return Object.hasOwn(labels, name) ? labels[name] : undefined;
}

export function findService(labels: Labels): string | undefined {
  return SERVICE_LABELS.map((name) => labels[name]).find(Boolean);
}

function summarize(points: readonly SeriesPoint[]): Pick<LegendRow, "last" | "min" | "mean" | "max"> {
  const stats = { last: 0, min: Number.POSITIVE_INFINITY, max: Number.NEGATIVE_INFINITY };
  let [sum, count] = [0, 0];
  for (const { 1: value } of points) {
    if (Number.isNaN(value)) continue;
    stats.last = value;
    stats.min = Math.min(stats.min, value);
    stats.max = Math.max(stats.max, value);
    sum += value;
    count++;
  }
  return count === 0 ? {} : { ...stats, mean: sum / count };
}

/** `fallbackName` names a series without labels. */
export function buildLegend(series: readonly TimeSeries[], fallbackName: string): Legend {
  const isShared = ([name, value]: [string, string]): boolean =>
    series.length > 1 && series.every(({ labels }) => labelValue(labels, name) === value);
  const sharedLabels = Object.fromEntries(Object.entries(series[0]?.labels ?? {}).filter(isShared));
  const allNames = new Set(series.flatMap(({ labels }) => Object.keys(labels)));
  const distinctNames = [...allNames].filter((name) => !Object.hasOwn(sharedLabels, name)).sort();
  const isOnePerService = series.length === 1 || distinctNames.length === 1;
  const colors = isOnePerService ? distinctColors(series.map(({ labels }) => findService(labels))) : [];
  const rows = series.map(({ labels, points }, index) => {
    const own = Object.entries(labels).filter(([name]) => !Object.hasOwn(sharedLabels, name));

    return {
      labels,
      points,
      key: labelsKey(labels),
      name: own.length === 0 && series.length === 1 ? fallbackName : describeLabels(Object.fromEntries(own)),
      color: colors[index] ?? seriesColor(index),
      ...summarize(points),
    };
  });
  return { rows, sharedLabels, distinctNames };
}

/** Formats labels without the braces, unless they follow a metric name or are empty. */
export function describeLabels(labels: Labels): string {
  return formatLabels(labels).replace(/^\{(.+)\}$/s, "$1");
}

/** Shortens the name of a series to the values of its labels. */
export function omitLabelNames(name: string): string {
  return name.replace(/[^\s{=]+="((?:[^"\\]|\\.)*)"/g, "$1");
}

/** Returns the `limit` series that reach the highest or lowest values, in their original order. */
export function selectExtremes(
  series: readonly TimeSeries[],
  rank: "highest" | "lowest",
  limit: number,
): readonly TimeSeries[] {
  if (series.length <= limit) return series;

  const scored = series.map((item) => {
    const { min = Number.POSITIVE_INFINITY, max = Number.NEGATIVE_INFINITY } = summarize(item.points);
    return { item, score: rank === "highest" ? max : -min };
  });
  const ranked = scored.sort((a, b) => b.score - a.score);
  const selected = new Set(ranked.slice(0, limit).map(({ item }) => item));
  return series.filter((item) => selected.has(item));
}
