// The parts of Grafana's dashboard JSON that the UI reads. Objects keep all other fields, so edits must copy them.

export type DataSourceRef = string | { type?: string; uid?: string } | null;

export interface GridPosition {
  x: number;
  y: number;
  w: number;
  h: number;
}

export interface Target {
  refId?: string;
  datasource?: DataSourceRef;
  hide?: boolean;
  /** PromQL or LogQL. */
  expr?: string;
  /** TraceQL. */
  query?: string;
  rawSql?: string;
  format?: string;
  legendFormat?: string;
  instant?: boolean;
  range?: boolean;
  queryType?: string;
  interval?: string;
  intervalFactor?: number;
  maxLines?: number;
}

export interface MappingResult {
  text?: string;
  color?: string;
}

export type ValueMapping =
  | { type: "value"; options: Record<string, MappingResult> }
  | { type: "range"; options: { from?: number | null; to?: number | null; result: MappingResult } }
  | { type: "regex"; options: { pattern: string; result: MappingResult } }
  | { type: "special"; options: { match: string; result: MappingResult } };

export interface ThresholdStep {
  /** The first step has no lower bound. */
  value?: number | null;
  color: string;
}

export interface FieldConfig {
  displayName?: string;
  unit?: string;
  decimals?: number | null;
  min?: number | null;
  max?: number | null;
  noValue?: string;
  color?: { mode?: string; fixedColor?: string };
  thresholds?: { mode?: string; steps?: ThresholdStep[] };
  mappings?: ValueMapping[];
  custom?: {
    drawStyle?: string;
    fillOpacity?: number;
    lineStyle?: { fill?: string };
    stacking?: { mode?: string; group?: string | boolean };
    transform?: string;
    thresholdsStyle?: { mode?: string };
    hideFrom?: { viz?: boolean; legend?: boolean };
    hidden?: boolean;
    width?: number;
    displayMode?: string;
    cellOptions?: { type?: string };
  };
}

export interface FieldOverride {
  matcher: { id: string; options?: unknown };
  properties?: { id: string; value?: unknown }[];
}

export interface Transformation {
  id: string;
  disabled?: boolean;
  filter?: { id: string; options?: string };
  options?: object;
}

export interface PanelOptions {
  reduceOptions?: { calcs?: string[]; fields?: string; values?: boolean; limit?: number };
  legend?: { showLegend?: boolean; displayMode?: string; placement?: string; calcs?: string[] };
  textMode?: string;
  colorMode?: string;
  graphMode?: string;
  sortBy?: { displayName: string; desc?: boolean }[];
  calculate?: boolean;
  yAxis?: { unit?: string };
  content?: string;
  mode?: string;
}

export interface PanelJson {
  id?: number;
  type?: string;
  title?: string;
  description?: string;
  gridPos?: GridPosition;
  datasource?: DataSourceRef;
  targets?: Target[];
  interval?: string;
  maxDataPoints?: number | string;
  timeFrom?: string | null;
  timeShift?: string | null;
  fieldConfig?: { defaults?: FieldConfig; overrides?: FieldOverride[] };
  options?: PanelOptions;
  transformations?: Transformation[];
  repeat?: string | null;
  repeatDirection?: string;
  repeatPanelId?: number;
  maxPerRow?: number;
  libraryPanel?: object;
  nullPointMode?: string;
  /** Rows only. */
  collapsed?: boolean;
  panels?: PanelJson[];
}

export interface VariableJson {
  name: string;
  type: string;
  label?: string | null;
  /** 2 hides the control. */
  hide?: number;
  datasource?: DataSourceRef;
  query?: string | { query?: string; label?: string; stream?: string; type?: number };
  regex?: string;
  sort?: number;
  multi?: boolean;
  includeAll?: boolean;
  allValue?: string | null;
  current?: { value?: string | string[] };
  auto?: boolean;
  auto_count?: number;
  auto_min?: string;
  filters?: unknown[];
}

export interface DashboardJson {
  uid?: string;
  title: string;
  version?: number;
  schemaVersion?: number;
  time?: { from?: string; to?: string };
  panels?: PanelJson[];
  rows?: LegacyRow[];
  templating?: { list?: VariableJson[] };
  links?: { title?: string; type?: string; url?: string }[];
  __inputs?: { name: string; type?: string; pluginId?: string; value?: string }[];
  /** Our own field: the interval between samples, for `$__rate_interval`. */
  scrapeInterval?: string;
}

export interface LegacyRow {
  title?: string;
  showTitle?: boolean;
  collapse?: boolean;
  height?: string | number;
  repeat?: string | null;
  repeatRowId?: number | null;
  panels?: (PanelJson & { span?: number; height?: string | number })[];
}

/** A feature that would change a panel's values, and that the UI does not implement. */
export class UnsupportedError extends Error {
  constructor(feature: string) {
    super(`Not supported: ${feature}`);
  }
}

/** Looks up a key from a dashboard, which may be the name of an inherited property such as `constructor`. */
export function lookup<T>(table: Readonly<Record<string, T>> | undefined, key: string): T | undefined {
  return table && Object.hasOwn(table, key) ? table[key] : undefined;
}

/** Returns the implementation of a feature, or throws an `UnsupportedError` that names it. */
export function requireFeature<T>(table: Readonly<Record<string, T>>, kind: string, name: string): T {
  const implementation = lookup(table, name);
  if (implementation === undefined) throw new UnsupportedError(`${kind} "${name}"`);
  return implementation;
}

/** Compiles `/pattern/flags`, or a bare pattern that must match the whole text. */
export function toRegExp(text: string): RegExp {
  const [, pattern, flags = ""] = /^\/(.*)\/([gimsuy]*)$/s.exec(text) ?? [];
  return pattern === undefined ? new RegExp(`^${text}$`) : new RegExp(pattern, flags.replace(/[gy]/g, ""));
}

/** Returns a copy without the fields that are null, which dashboard generators write for absent lists and objects. */
export function withoutNulls<T extends object>(json: T): T {
  return JSON.parse(JSON.stringify(json), function (this: unknown, _, value) {
    return value === null && !Array.isArray(this) ? undefined : value;
  });
}

/** Parses an exported file, and removes the envelope of Grafana's APIs. */
export function parseDashboard(text: string): DashboardJson {
  const json = JSON.parse(text);
  const dashboard = json?.dashboard ?? json?.spec ?? json;
  if (dashboard?.elements) throw new Error("Schema v2 is not supported. Export the dashboard as Classic.");
  if (typeof dashboard?.title !== "string") throw new Error("The JSON is not a dashboard: it has no title.");
  // A file's version may equal that of an unrelated stored dashboard, which would be replaced without a conflict.
  return dashboard.version ? { ...dashboard, version: 0 } : dashboard;
}
