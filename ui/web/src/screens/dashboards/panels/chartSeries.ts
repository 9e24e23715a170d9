// Converts the frames of a time series panel to the series, axes and legend of a chart.

import type { SeriesPoint } from "../../../api/series";
import type { AxisOptions, ChartSeries, LegendOptions, TimeChartProps } from "../../../charts/chartTypes";
import { seriesColor } from "../../../lib/colors";
import { formatCount, NO_VALUE } from "../../../lib/format";
import { createDisplay, toColor } from "../data/display";
import { type Field, type Frame, numberFields, timeField, toPoints } from "../data/frames";
import { getReducer } from "../data/reducers";
import { dashboardFormatter } from "../data/units";
import type { PanelJson } from "../model/schema";

/** Opaque areas would hide the grid and other lines. */
const MAX_FILL_OPACITY = 0.5;

export interface PanelSeries extends ChartSeries {
  field: Field;
  refId: string;
}

export interface PanelChart extends AxisOptions, Pick<TimeChartProps, "kind" | "threshold" | "rightAxis"> {
  series: PanelSeries[];
}

export function toPanelSeries(frames: Frame[], timeZone: string): PanelSeries[] {
  const inputs = frames
    .filter(timeField)
    .flatMap((frame) => numberFields(frame).map((field) => ({ frame, field })));

  return inputs.map(({ frame, field }, index) => {
    const { color, custom = {} } = field.config ?? {};
    const isStacked = custom.stacking?.mode === "normal" || custom.stacking?.mode === "percent";
    const isFixed = color?.mode === "fixed" || color?.mode === "shades";
    const display = createDisplay(field, timeZone);
    return {
      field,
      refId: frame.refId,
      name: field.name,
      color: (isFixed && toColor(color.fixedColor)) || seriesColor(index),
      points: toPoints(frame, field),
      formatValue: (value) => display(value).text,
      stack: isStacked ? String(custom.stacking?.group ?? "A") : undefined,
      fillOpacity: Math.min(MAX_FILL_OPACITY, (custom.fillOpacity ?? 0) / 100),
      isDashed: (custom.lineStyle?.fill ?? "solid") !== "solid",
      isMirrored: custom.transform === "negative-Y",
      hiddenFrom: { plot: custom.hideFrom?.viz, legend: custom.hideFrom?.legend },
    };
  });
}

/** Draws the gaps within a series as zeros. The legend still describes the stored values. */
function fillGaps(line: PanelSeries, stepMs: number): PanelSeries {
  const points = line.points.flatMap(([timeMs, value], index): SeriesPoint[] => {
    const nextMs = line.points[index + 1]?.[0] ?? timeMs;
    const length = Math.max(1, Math.round((nextMs - timeMs) / stepMs));
    return Array.from({ length }, (_, step) => [timeMs + step * stepMs, step === 0 ? value || 0 : 0]);
  });
  return { ...line, points };
}

function isShare({ field }: PanelSeries): boolean {
  return field.config?.custom?.stacking?.mode === "percent";
}

function unitOf(line: PanelSeries): string {
  return isShare(line) ? "percentunit" : line.field.config?.unit || "none";
}

/** Replaces the values of the series that stack to 100% with their shares of the stack. */
function toShares(series: PanelSeries[], timeZone: string): PanelSeries[] {
  const totals = new Map<string, number>();
  for (const { stack, points } of series.filter((line) => isShare(line) && !line.hiddenFrom?.plot)) {
    for (const [timeMs, value] of points) {
      const key = `${timeMs} ${stack}`;
      totals.set(key, (totals.get(key) ?? 0) + (value || 0));
    }
  }

  return series.map((line) => {
    if (!isShare(line)) return line;

    const toShare = ([timeMs, value]: SeriesPoint): SeriesPoint => [
      timeMs,
      value / (totals.get(`${timeMs} ${line.stack}`) || 1),
    ];
    const formatValue = dashboardFormatter("percentunit", line.field.config?.decimals, timeZone);
    return { ...line, points: line.points.map(toShare), formatValue };
  });
}

function legendReducers({ options }: PanelJson): ReturnType<typeof getReducer>[] {
  return [...new Set(options?.legend?.calcs)].map(getReducer);
}

/** Returns the headers of the legend's values. Grafana marks the reducers that skip gaps with an asterisk. */
export function legendColumns(panel: PanelJson): { label: string; header: string }[] {
  const labels = legendReducers(panel).map(({ label }) => label);
  return labels.map((label) => {
    const plain = label.replace(" *", "");
    return { label, header: labels.includes(plain) ? label : plain };
  });
}

export function toLegendOptions(panel: PanelJson): Pick<LegendOptions, "columns" | "sort"> {
  const { sortBy, sortDesc } = panel.options?.legend ?? {};
  const columns = legendColumns(panel);
  const sorted = columns.find(({ label }) => label === sortBy)?.header ?? sortBy;
  return { columns: columns.map(({ header }) => header), sort: sorted && `${sortDesc ? "-" : ""}${sorted}` };
}

/** Returns the series as a time series panel draws and lists them. */
export function toDrawnSeries(
  frames: Frame[],
  panel: PanelJson,
  getStepMs: (refId: string) => number,
  timeZone: string,
): PanelSeries[] {
  const reducers = legendReducers(panel);
  const series = toPanelSeries(frames, timeZone).map((line) => {
    const legendValues = reducers.map(({ label, reduce }) => {
      const cell = reduce(line.field.values);
      const format = /count/i.test(label) ? formatCount : (line.formatValue ?? String);
      return cell === null
        ? { value: undefined, text: NO_VALUE }
        : { value: Number(cell), text: format(Number(cell)) };
    });
    const stepMs = getStepMs(line.refId);
    return {
      ...(panel.nullPointMode === "null as zero" ? fillGaps(line, stepMs) : line),
      stepMs,
      legendValues,
    };
  });
  return toShares(series, timeZone);
}

/** Takes the options from the first series. Series with different units get plain numbers. */
function toAxis(series: PanelSeries[], timeZone: string): AxisOptions {
  const [first] = series;
  if (!first) return {};

  const { min, max, decimals, custom } = first.field.config ?? {};
  const { type, log } = custom?.scaleDistribution ?? {};
  const hasOneUnit = series.every((line) => unitOf(line) === unitOf(first));
  // A logarithmic axis has no negative half.
  const isLogarithmic = type === "log" && !series.some(({ isMirrored }) => isMirrored);
  return {
    formatValue: dashboardFormatter(hasOneUnit ? unitOf(first) : "short", decimals, timeZone),
    bounds: isShare(first)
      ? []
      : [min, max, custom?.axisSoftMin, custom?.axisSoftMax].filter((bound) => typeof bound === "number"),
    logBase: isLogarithmic ? (Number(log) === 2 ? 2 : 10) : undefined,
  };
}

/** As in Grafana, the first unit gets the left axis, and a series with another unit uses the right axis. */
export function toChart(all: PanelSeries[], timeZone: string): PanelChart {
  const wantsRight = ({ field }: PanelSeries): boolean => field.config?.custom?.axisPlacement === "right";
  const isDrawn = ({ hiddenFrom }: PanelSeries): boolean => !hiddenFrom?.plot;
  const first = all.find((line) => isDrawn(line) && !wantsRight(line)) ?? all.find(isDrawn);
  if (!first) return { series: all };

  const series = all.map((line) => ({
    ...line,
    isOnRightAxis:
      isDrawn(line) && (unitOf(line) !== unitOf(first) || wantsRight(line) !== wantsRight(first)),
  }));
  const left = series.filter((line) => isDrawn(line) && !line.isOnRightAxis);
  const right = series.filter((line) => line.isOnRightAxis);

  // Bars are always stacked and positive, so other series are drawn as lines.
  const current = left.filter(({ currentName }) => currentName === undefined);
  const canBeBar = ({ stack, isMirrored, points }: PanelSeries): boolean =>
    (!!stack || current.length === 1) && !isMirrored && !points.some(([, value]) => value < 0);
  const { thresholds, custom = {} } = first.field.config ?? {};
  const hasThreshold =
    (custom.thresholdsStyle?.mode ?? "off") !== "off" && thresholds?.mode !== "percentage" && !isShare(first);

  return {
    series,
    ...toAxis(left, timeZone),
    rightAxis: toAxis(right, timeZone),
    kind: custom.drawStyle === "bars" && current.every(canBeBar) ? "bars" : "lines",
    threshold: (hasThreshold ? thresholds?.steps?.[1]?.value : undefined) ?? undefined,
  };
}
