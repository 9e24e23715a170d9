// Converts the `graph`, `singlestat` and old `table` panels to their successors. Unknown fields stay.

import { toNumber, toOverride, toReducer, upgradeGraph } from "./legacyGraph";
import {
  type FieldConfig,
  type FieldOverride,
  lookup,
  type PanelJson,
  type PanelOptions,
  type ThresholdStep,
  type ValueMapping,
} from "./schema";

const TABLE_TRANSFORMS = { timeseries_to_columns: "joinByField", table: "merge" };

interface LegacyMapping {
  /** 1 maps a value and 2 maps a range. The fields of the other type may remain. */
  type?: number;
  value?: string | number;
  from?: string;
  to?: string;
  text?: string;
}

interface LegacyStyle {
  decimals?: number | null;
  thresholds?: string | string[];
  colors?: string[];
  mappingType?: number;
  valueMaps?: LegacyMapping[];
  rangeMaps?: LegacyMapping[];
}

interface LegacyFieldOptions {
  calcs?: string[];
  defaults?: FieldConfig;
  overrides?: FieldOverride[];
  mappings?: ValueMapping[];
  thresholds?: ThresholdStep[];
}

interface LegacyPanel extends PanelJson, LegacyStyle {
  options?: PanelOptions & { fieldOptions?: LegacyFieldOptions };
  format?: string;
  prefix?: string;
  postfix?: string;
  valueName?: string;
  tableColumn?: string;
  colorValue?: boolean;
  colorBackground?: boolean;
  gauge?: { show?: boolean; minValue?: number; maxValue?: number };
  sparkline?: { show?: boolean };
  styles?: (LegacyStyle & { pattern?: string; alias?: string; type?: string; unit?: string })[];
  transform?: string;
  columns?: { value: string }[];
  content?: string;
  mode?: string;
  dataFormat?: string;
  yAxis?: { format?: string };
}

function toMapping({ type, value, from, to, text }: LegacyMapping): ValueMapping {
  const result = { text };
  const key = String(value ?? "");
  const isRange = type ? type === 2 : key === "";
  if ((isRange ? from : key) === "null") return { type: "special", options: { match: "null", result } };

  const bounds = { from: toNumber(from), to: toNumber(to) };
  // A range without bounds would replace every value.
  const hasBounds = bounds.from !== undefined || bounds.to !== undefined;
  if (isRange && hasBounds) return { type: "range", options: { ...bounds, result } };
  return { type: "value", options: isRange || key === "" ? {} : { [key]: result } };
}

function toStyleConfig(style: LegacyStyle): FieldConfig {
  const bounds = String(style.thresholds ?? "").split(",");
  const values = [null, ...bounds.flatMap((bound) => toNumber(bound) ?? [])];
  const steps = values.map(
    (value, index): ThresholdStep => ({ value, color: style.colors?.[index] ?? "text" }),
  );
  const mappings = style.mappingType === 2 ? style.rangeMaps : style.valueMaps;
  return { decimals: style.decimals, thresholds: { steps }, mappings: mappings?.map(toMapping) };
}

function upgradeSinglestat(panel: LegacyPanel): PanelJson {
  const { gauge, valueName = "avg", tableColumn } = panel;
  const text = { unit: panel.format, prefix: panel.prefix, postfix: panel.postfix };
  const bounds = gauge?.show && { min: gauge.minValue, max: gauge.maxValue };
  const isTable = panel.targets?.some(({ format }) => format === "table");
  const isName = valueName === "name";
  const timeField = valueName === "last_time" ? "Time" : undefined;
  const calcs = [isName || timeField ? "lastNotNull" : toReducer(valueName)];
  return {
    ...panel,
    type: gauge?.show ? "gauge" : "stat",
    fieldConfig: {
      defaults: { ...panel.fieldConfig?.defaults, ...toStyleConfig(panel), ...bounds, ...text },
    },
    options: {
      reduceOptions: { calcs, fields: isTable ? tableColumn : timeField },
      textMode: isName ? "name" : "auto",
      colorMode: panel.colorValue || panel.colorBackground ? "value" : "none",
      graphMode: panel.sparkline?.show ? "area" : "none",
    },
  };
}

function upgradeTable(panel: LegacyPanel): PanelJson {
  const { transform = "table", styles = [], columns = [] } = panel;
  const transformation =
    transform === "timeseries_aggregations"
      ? { id: "reduce", options: { reducers: columns.map(({ value }) => toReducer(value)) } }
      : { id: lookup(TABLE_TRANSFORMS, transform) ?? transform };

  // Only the first matching style applies, so each override sets every property, and the first one comes last.
  const overrides = styles.toReversed().map((style) => {
    // A text column keeps the unit and the decimals of a number column, but does not use them.
    const { unit = "", decimals = null } = style.type === "string" ? {} : style;
    return toOverride(style.pattern, {
      decimals,
      mappings: toStyleConfig(style).mappings ?? [],
      unit: style.type === "date" ? "dateTimeAsIso" : unit,
      displayName: style.alias ?? "",
      "custom.hidden": style.type === "hidden",
    });
  });
  const transformations = [...(panel.transformations ?? []), transformation];
  const { styles: _styles, ...rest } = panel;
  return { ...rest, type: "table", fieldConfig: { overrides }, transformations };
}

/** Before Grafana 8, a value mapping had a numeric type and no options. */
function upgradeMappings(panel: PanelJson): PanelJson {
  const defaults = panel.fieldConfig?.defaults;
  if (!defaults?.mappings?.some(({ options }) => !options)) return panel;
  const mappings = defaults.mappings.map((mapping) =>
    mapping.options ? mapping : toMapping(mapping as object),
  );
  return { ...panel, fieldConfig: { ...panel.fieldConfig, defaults: { ...defaults, mappings } } };
}

/** The stat and gauge panels of Grafana 6 had their field options among the panel's options. */
function upgradeFieldOptions(
  panel: PanelJson,
  { defaults, overrides, ...reduceOptions }: LegacyFieldOptions,
): PanelJson {
  const steps = [defaults?.thresholds, reduceOptions.thresholds].find(Array.isArray);
  const config = { mappings: reduceOptions.mappings, ...defaults, ...(steps && { thresholds: { steps } }) };
  const fieldConfig = panel.fieldConfig ?? { defaults: config, overrides };
  return upgradeMappings({ ...panel, fieldConfig, options: { reduceOptions, ...panel.options } });
}

export function isLegacyTable({ type, styles, options }: LegacyPanel): boolean {
  // Grafana 6 saved empty options with every panel.
  const hasOptions = Object.keys(options ?? {}).length > 0;
  return type === "table-old" || (type === "table" && !!styles && !hasOptions);
}

export function upgradePanel(json: PanelJson): PanelJson {
  const panel: LegacyPanel = json;
  const { type, options } = panel;
  if (options?.fieldOptions) return upgradeFieldOptions(json, options.fieldOptions);
  if (type === "graph") return upgradeGraph(json);
  if (type === "singlestat") return upgradeSinglestat(panel);
  if (isLegacyTable(panel)) return upgradeTable(panel);
  if (type === "text" && options?.content === undefined)
    return { ...json, options: { content: panel.content, mode: panel.mode } };
  if (type === "heatmap" && options?.calculate === undefined && panel.dataFormat) {
    const calculate = panel.dataFormat === "timeseries";
    return { ...json, options: { ...options, calculate, yAxis: { unit: panel.yAxis?.format } } };
  }
  if (type === "grafana-piechart-panel") {
    const reduceOptions = { calcs: [toReducer(panel.valueName ?? "current")] };
    return {
      ...json,
      type: "piechart",
      fieldConfig: { defaults: { unit: panel.format } },
      options: { reduceOptions },
    };
  }
  return upgradeMappings(json);
}
