// The parts of Grafana's dashboard JSON that the UI reads. Objects keep all other fields, so edits must copy them.

/** The panel types that reduce each series to one value. */
export const REDUCING_TYPES = ["stat", "gauge", "bargauge", "piechart"];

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
  /** Loki's and Tempo's step. Prometheus targets have an obsolete number here. */
  step?: string | number;
  /** Loki's form of `intervalFactor`. */
  resolution?: number;
}

export interface LinkJson {
  title?: string;
  /** `dashboards` lists the dashboards that have all `tags`. */
  type?: string;
  tags?: string[];
  url?: string;
  /** The title of a dashboard, in old panel links. */
  dashboard?: string;
  keepTime?: boolean;
  includeVars?: boolean;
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
  /** Takes the default bounds from the field instead of the whole panel. */
  fieldMinMax?: boolean;
  noValue?: string;
  /** Our own fields, for the text around the value of a `singlestat` panel. */
  prefix?: string;
  postfix?: string;
  links?: LinkJson[];
  color?: { mode?: string; fixedColor?: string };
  thresholds?: { mode?: string; steps?: ThresholdStep[] };
  mappings?: ValueMapping[];
  custom?: {
    drawStyle?: string;
    fillOpacity?: number;
    lineStyle?: { fill?: string };
    stacking?: { mode?: string; group?: string | boolean };
    axisPlacement?: string;
    scaleDistribution?: { type?: string; log?: number };
    transform?: string;
    spanNulls?: boolean | number;
    axisSoftMin?: number;
    axisSoftMax?: number;
    thresholdsStyle?: { mode?: string };
    hideFrom?: { viz?: boolean; legend?: boolean };
    hidden?: boolean;
    width?: number;
    displayMode?: string;
    cellOptions?: { type?: string };
  };
}

export interface FieldOverride {
  /** `scope` is the kind of frames to match, such as `annotation`. */
  matcher: { id: string; scope?: string; options?: unknown };
  properties?: { id: string; value?: unknown }[];
}

export interface Transformation {
  id: string;
  disabled?: boolean;
  filter?: { id: string; options?: string };
  /** The kind of frames to transform, such as `annotations`. */
  topic?: string;
  options?: object;
}

export interface PanelOptions {
  reduceOptions?: { calcs?: string[]; fields?: string; values?: boolean; limit?: number };
  legend?: {
    showLegend?: boolean;
    displayMode?: string;
    placement?: string;
    calcs?: string[];
    sortBy?: string;
    sortDesc?: boolean;
  };
  textMode?: string;
  colorMode?: string;
  graphMode?: string;
  sortBy?: { displayName: string; desc?: boolean }[];
  calculate?: boolean;
  yAxis?: { unit?: string };
  content?: string;
  sortOrder?: string;
  frameIndex?: number;
  orientation?: string;
  xField?: string;
  stacking?: string;
  showValue?: string;
  mergeValues?: boolean;
  bucketCount?: number;
  bucketSize?: number;
  bucketOffset?: number;
  combine?: boolean;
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
  hideTimeOverride?: boolean;
  links?: LinkJson[];
  fieldConfig?: { defaults?: FieldConfig; overrides?: FieldOverride[] };
  options?: PanelOptions;
  transformations?: Transformation[];
  repeat?: string | null;
  repeatDirection?: string;
  repeatPanelId?: number;
  maxPerRow?: number;
  libraryPanel?: { uid?: string; name?: string };
  nullPointMode?: string;
  /** Rows only. */
  collapsed?: boolean;
  hideHeader?: boolean;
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
  /** The query as text, for display. */
  definition?: string;
  regex?: string;
  sort?: number;
  multi?: boolean;
  includeAll?: boolean;
  allValue?: string | null;
  current?: { value?: string | string[] };
  /** The values of a switch for on and off. */
  options?: { value?: string }[];
  auto?: boolean;
  auto_count?: number;
  auto_min?: string;
  filters?: unknown[];
}

export interface AnnotationJson {
  name?: string;
  enable?: boolean;
  builtIn?: number | boolean;
  datasource?: DataSourceRef;
  expr?: string;
  step?: string | number;
  interval?: string;
  target?: Target;
  titleFormat?: string;
  textFormat?: string;
  useValueForTime?: boolean;
  iconColor?: string;
}

export interface LibraryElement {
  uid?: string;
  model?: PanelJson;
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
  timezone?: string;
  refresh?: string;
  timepicker?: object;
  links?: LinkJson[];
  annotations?: { list?: AnnotationJson[] };
  /** The library panels of an exported file. */
  __elements?: Record<string, LibraryElement> | LibraryElement[];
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

/** Returns a copy in which the option with a dotted path, such as `custom.hideFrom.viz`, has a value. */
export function withPath<T extends object>(json: T, path: string, value: unknown): T {
  const [key = "", ...rest] = path.split(".");
  const child = lookup(json as Record<string, object>, key) ?? {};
  return { ...json, [key]: rest.length > 0 ? withPath(child, rest.join("."), value) : value };
}

/** Returns the query of an annotation, which newer versions of Grafana keep in `target`. */
export function annotationQuery({ expr, step, interval, target }: AnnotationJson): Target {
  return { expr: expr || target?.expr, interval: String(step || interval || target?.interval || "") };
}

/** Returns a copy without the fields that are null, which dashboard generators write for absent lists and objects. */
export function withoutNulls<T extends object>(json: T): T {
  return JSON.parse(JSON.stringify(json), function (this: unknown, _, value) {
    return value === null && !Array.isArray(this) ? undefined : value;
  });
}

/** Parses an exported file, and removes the envelope of Grafana's APIs. A resource's name is its UID. */
export function parseDashboard(text: string): DashboardJson {
  const json = JSON.parse(text);
  const resource = json?.dashboard ?? json;
  const uid = resource?.metadata?.name;
  const dashboard = resource?.spec ? { ...resource.spec, ...(uid && { uid }) } : resource;
  if (typeof dashboard?.title !== "string") throw new Error("The JSON is not a dashboard: it has no title.");
  // A file's version may equal that of an unrelated stored dashboard, which would be replaced without a conflict.
  return dashboard.version ? { ...dashboard, version: 0 } : dashboard;
}
