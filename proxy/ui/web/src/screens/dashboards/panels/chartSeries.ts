// Converts the frames of a time series panel to charts.

import type { SeriesPoint } from "../../../api/series";
import type { ChartSeries, TimeChartProps } from "../../../charts/chartTypes";
import { seriesColor } from "../../../lib/colors";
import type { ValueFormatter } from "../../../lib/format";
import { toColor } from "../data/display";
import { type Field, type Frame, numberFields, timeField, toPoints } from "../data/frames";
import { dashboardFormatter } from "../data/units";

/** Opaque areas would hide the grid and other lines. */
const MAX_FILL_OPACITY = 0.5;

export interface PanelSeries extends ChartSeries {
  key: number;
  field: Field;
  format: ValueFormatter;
}

export interface PanelChart extends Pick<TimeChartProps, "kind" | "bounds" | "threshold" | "formatValue"> {
  series: PanelSeries[];
}

export function toPanelSeries(frames: Frame[], timeZone: string): PanelSeries[] {
  const inputs = frames
    .filter(timeField)
    .flatMap((frame) => numberFields(frame).map((field) => ({ frame, field })));
  return inputs.map(({ frame, field }, key) => {
    const { unit, decimals, color, custom = {} } = field.config ?? {};
    const isStacked = custom.stacking?.mode === "normal" || custom.stacking?.mode === "percent";
    const isFixed = color?.mode === "fixed" || color?.mode === "shades";
    return {
      key,
      field,
      name: field.name,
      color: (isFixed && toColor(color.fixedColor)) || seriesColor(key),
      points: toPoints(frame, field),
      format: dashboardFormatter(unit, decimals, timeZone),
      stack: isStacked ? String(custom.stacking?.group ?? "A") : undefined,
      fillOpacity: Math.min(MAX_FILL_OPACITY, (custom.fillOpacity ?? 0) / 100),
      isDashed: (custom.lineStyle?.fill ?? "solid") !== "solid",
      isMirrored: custom.transform === "negative-Y",
    };
  });
}

/** Draws the gaps within a series as zeros. The legend still describes the stored values. */
export function fillGaps(line: PanelSeries, stepMs: number): PanelSeries {
  const points = line.points.flatMap(([timeMs, value], index): SeriesPoint[] => {
    const nextMs = line.points[index + 1]?.[0] ?? timeMs;
    const length = Math.max(1, Math.round((nextMs - timeMs) / stepMs));
    return Array.from({ length }, (_, step) => [timeMs + step * stepMs, step === 0 ? value || 0 : 0]);
  });
  return { ...line, points };
}

/** Replaces each value with its share of the total at that time. */
function toShares(series: PanelSeries[]): PanelSeries[] {
  const totals = new Map<number, number>();
  for (const [timeMs, value] of series.flatMap(({ points }) => points))
    totals.set(timeMs, (totals.get(timeMs) ?? 0) + (value || 0));
  const toShare = ([timeMs, value]: SeriesPoint): SeriesPoint => [timeMs, value / (totals.get(timeMs) || 1)];
  return series.map((line) => ({ ...line, points: line.points.map(toShare) }));
}

/** Returns one chart per unit, because the charts have one value axis. */
export function toCharts(all: PanelSeries[], timeZone: string): PanelChart[] {
  const visible = all.filter(({ field }) => !field.config?.custom?.hideFrom?.viz);
  const unitOf = ({ field }: PanelSeries): string => field.config?.unit || "none";
  return [...new Set(visible.map(unitOf))].map((unit): PanelChart => {
    const series = visible.filter((line) => unitOf(line) === unit);
    const { min, max, decimals, thresholds, custom = {} } = series[0]?.field.config ?? {};
    if (series.every(({ field }) => field.config?.custom?.stacking?.mode === "percent"))
      return { series: toShares(series), formatValue: dashboardFormatter("percentunit", decimals, timeZone) };

    // Bars are always stacked and positive, so other series are drawn as lines.
    const canBeBar = ({ stack, isMirrored, points }: PanelSeries): boolean =>
      (!!stack || series.length === 1) && !isMirrored && !points.some(([, value]) => value < 0);
    const hasThreshold =
      (custom.thresholdsStyle?.mode ?? "off") !== "off" && thresholds?.mode !== "percentage";
    return {
      series,
      kind: custom.drawStyle === "bars" && series.every(canBeBar) ? "bars" : "lines",
      bounds: [min, max].filter((bound) => typeof bound === "number"),
      threshold: (hasThreshold ? thresholds?.steps?.[1]?.value : undefined) ?? undefined,
      formatValue: series[0]?.format,
    };
  });
}
