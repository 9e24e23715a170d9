// Converts the `graph` panel to a time series panel, with helpers that the other old panels share.

import {
  type FieldConfig,
  type FieldOverride,
  type LinkJson,
  lookup,
  type PanelJson,
  type PanelOptions,
} from "./schema";

const REDUCER_NAMES = { avg: "mean", current: "lastNotNull", total: "sum", first: "firstNotNull" };
/** The values of a legend, with the column headings by which it is sorted. */
const LEGEND_VALUES = { min: "Min", max: "Max", avg: "Mean", current: "Last *", total: "Total" };
const HIDING_REDUCERS = { hideZero: "allIsZero", hideEmpty: "allIsNull" };

interface LegacyAxis {
  format?: string;
  min?: string | number | null;
  max?: string | number | null;
  logBase?: number;
}

interface LegacyThreshold {
  value?: number;
  colorMode?: string;
}

interface GraphPanel extends PanelJson {
  options?: PanelOptions & { dataLinks?: LinkJson[] };
  decimals?: number | null;
  thresholds?: LegacyThreshold[];
  yaxes?: LegacyAxis[];
  y_formats?: string[];
  aliasColors?: Record<string, string>;
  seriesOverrides?: {
    alias?: string;
    color?: string;
    yaxis?: number;
    transform?: string;
    stack?: boolean;
    legend?: boolean;
  }[];
  legend?: Record<string, boolean> & { sort?: string };
  xaxis?: { mode?: string };
  stack?: boolean;
  percentage?: boolean;
  bars?: boolean;
  fill?: number;
}

export function toReducer(name: string): string {
  return lookup(REDUCER_NAMES, name) ?? name;
}

export function toNumber(value: string | number | null | undefined): number | undefined {
  const number = Number.parseFloat(String(value));
  return Number.isNaN(number) ? undefined : number;
}

export function toOverride(pattern = "", properties: Record<string, unknown>): FieldOverride {
  const defined = Object.entries(properties).filter(([, value]) => value !== undefined);
  return {
    matcher: { id: /^\/.*\/\w*$/.test(pattern) ? "byRegexp" : "byName", options: pattern },
    properties: defined.map(([id, value]) => ({ id, value })),
  };
}

interface AxisConfig {
  bounds: FieldConfig;
  scaleDistribution: { type: string; log?: number };
}

function toAxisConfig({ format, min, max, logBase = 1 }: LegacyAxis = {}): AxisConfig {
  const scaleDistribution = logBase > 1 ? { type: "log", log: logBase } : { type: "linear" };
  return { scaleDistribution, bounds: { unit: format, min: toNumber(min), max: toNumber(max) } };
}

function toOverrides(panel: GraphPanel, rightAxis?: LegacyAxis): FieldOverride[] {
  const fixed = (color?: string): unknown => color && { mode: "fixed", fixedColor: color };
  const colors = Object.entries(panel.aliasColors ?? {}).map(([name, color]) =>
    toOverride(name, { color: fixed(color) }),
  );

  const { bounds, scaleDistribution } = toAxisConfig(rightAxis);
  const right = { ...bounds, "custom.axisPlacement": "right", "custom.scaleDistribution": scaleDistribution };
  const series = (panel.seriesOverrides ?? []).map(({ alias, yaxis, color, transform, stack, legend }) =>
    toOverride(alias, {
      ...(yaxis === 2 && right),
      color: fixed(color),
      "custom.transform": transform,
      "custom.stacking": stack === false ? { mode: "none" } : undefined,
      "custom.hideFrom": legend === false ? { legend: true } : undefined,
    }),
  );

  const hidden = Object.entries(HIDING_REDUCERS)
    .filter(([option]) => panel.legend?.[option])
    .map(([, reducer]) => ({
      matcher: { id: "byValue", options: { reducer } },
      properties: [{ id: "custom.hideFrom", value: { legend: true } }],
    }));
  return [...colors, ...series, ...hidden, ...(panel.fieldConfig?.overrides ?? [])];
}

export function upgradeGraph(panel: GraphPanel): PanelJson {
  const { xaxis, decimals, options, fieldConfig } = panel;
  if (xaxis?.mode && xaxis.mode !== "time") return { ...panel, type: `graph in ${xaxis.mode} mode` };

  const [leftAxis, rightAxis]: LegacyAxis[] =
    panel.yaxes ?? panel.y_formats?.map((format) => ({ format })) ?? [];
  const { bounds, scaleDistribution } = toAxisConfig(leftAxis);
  const lines = (panel.thresholds ?? []).map(({ value, colorMode }) => ({
    value,
    color: colorMode === "warning" ? "orange" : "red",
  }));
  const stackMode = panel.percentage ? "percent" : "normal";
  const custom = {
    drawStyle: panel.bars ? "bars" : "line",
    fillOpacity: (panel.fill ?? 1) * 10,
    stacking: { mode: panel.stack ? stackMode : "none" },
    thresholdsStyle: { mode: lines.length > 0 ? "line" : "off" },
    scaleDistribution,
  };
  const thresholds = { steps: [{ color: "transparent" }, ...lines] };
  const links = [...(fieldConfig?.defaults?.links ?? []), ...(options?.dataLinks ?? [])];
  const defaults = { ...fieldConfig?.defaults, ...bounds, decimals, thresholds, links, custom };

  const old: NonNullable<GraphPanel["legend"]> = panel.legend ?? {};
  const legend = {
    showLegend: old.show,
    placement: old.rightSide ? "right" : "bottom",
    calcs: Object.keys(LEGEND_VALUES)
      .filter((name) => old.values && old[name])
      .map(toReducer),
    sortBy: lookup(LEGEND_VALUES, String(old.sort)),
    sortDesc: old.sortDesc,
  };
  return {
    ...panel,
    type: "timeseries",
    fieldConfig: { defaults, overrides: toOverrides(panel, rightAxis) },
    options: { ...options, legend },
  };
}
