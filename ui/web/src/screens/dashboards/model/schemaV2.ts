// Converts a dashboard in Grafana's schema v2 to the classic model. Options without a counterpart keep their names, so
// that they are reported as ignored. The alpha versions of the schema name a plugin in `kind` instead of `group`.

import { fromLayout, type Layout } from "./layoutV2";
import {
  type AnnotationJson,
  type DashboardJson,
  type DataSourceRef,
  lookup,
  type PanelJson,
  type PanelOptions,
  type Target,
  type Transformation,
  type VariableJson,
} from "./schema";

const CLASSIC_SCHEMA_VERSION = 41;
const HIDE_MODES = ["dontHide", "hideLabel", "hideVariable"];
const SORT_MODES = ["alphabetical", "numerical", "alphabeticalCaseInsensitive", "natural"].flatMap((name) => [
  `${name}Asc`,
  `${name}Desc`,
]);

export interface Resource<Spec> {
  kind: string;
  group?: string;
  spec: Spec;
}

interface DataQuery extends Resource<Target & { __legacyStringValue?: string }> {
  datasource?: { name?: string };
}

interface QuerySpec {
  query?: DataQuery;
  datasource?: DataSourceRef;
}

interface VizSpec extends PanelJson {
  options?: PanelOptions & { __angularMigration?: { autoMigrateFrom?: string; originalOptions?: object } };
}

interface PanelSpec extends Pick<PanelJson, "id" | "title" | "libraryPanel"> {
  data?: Resource<{
    queries?: Resource<QuerySpec & { refId?: string; hidden?: boolean }>[];
    transformations?: Resource<Partial<Transformation>>[];
    queryOptions?: PanelJson;
  }>;
  vizConfig?: Resource<VizSpec>;
}

export interface VariableSpec extends Omit<VariableJson, "type" | "hide" | "sort" | "query" | "current"> {
  hide?: string;
  sort?: string;
  query?: string | DataQuery;
  current?: string | VariableJson["current"];
  pluginId?: string;
  enabledValue?: string;
  disabledValue?: string;
}

export interface DashboardV2 extends Pick<DashboardJson, "title" | "uid" | "links"> {
  elements: Record<string, Resource<PanelSpec>>;
  layout?: Layout;
  variables?: Resource<VariableSpec>[];
  annotations?: Resource<AnnotationJson & QuerySpec & { legacyOptions?: object; options?: object }>[];
  timeSettings?: { from?: string; to?: string; timezone?: string; autoRefresh?: string };
}

function toDataSource({ query, datasource }: QuerySpec): DataSourceRef {
  const type = query?.group ?? (query?.kind === "DataQuery" ? undefined : query?.kind);
  return datasource ?? { type: type || undefined, uid: query?.datasource?.name };
}

/** Grafana's server only renames an old panel, and leaves its options for the browser to convert. */
function toVisualization({ kind, group, spec }: Resource<VizSpec>): PanelJson {
  const { __angularMigration: migration, ...options } = spec?.options ?? {};
  const oldType = migration?.autoMigrateFrom;
  if (oldType !== "graph" && oldType !== "text") return { ...spec, type: group ?? kind };

  return { ...migration?.originalOptions, ...spec, options, type: oldType };
}

function toPanel({ data, vizConfig, ...panel }: PanelSpec): PanelJson {
  if (!vizConfig) return panel;
  const { queries = [], transformations = [], queryOptions } = data?.spec ?? {};

  const targets = queries.map(({ spec }) => ({
    ...spec.query?.spec,
    refId: spec.refId,
    hide: spec.hidden,
    datasource: toDataSource(spec),
  }));
  return {
    ...panel,
    ...queryOptions,
    ...toVisualization(vizConfig),
    targets,
    transformations: transformations.map(({ kind, group, spec }) => ({ id: group ?? kind, ...spec })),
  };
}

function toVariable({ kind, spec }: Resource<VariableSpec>): VariableJson {
  const { hide = "", sort = "", query, current, pluginId, enabledValue, disabledValue, ...rest } = spec;
  const type = kind.replace(/Variable$/, "").toLowerCase();
  const variable: VariableJson = {
    ...rest,
    type: type === "text" ? "textbox" : type,
    hide: Math.max(0, HIDE_MODES.indexOf(hide)),
    sort: SORT_MODES.indexOf(sort) + 1,
    current: typeof current === "string" ? { value: current } : current,
  };

  if (type === "switch") return { ...variable, options: [{ value: enabledValue }, { value: disabledValue }] };
  if (typeof query !== "object") return { ...variable, query: pluginId ?? query };
  return {
    ...variable,
    datasource: toDataSource({ query, datasource: spec.datasource }),
    query: query.spec?.__legacyStringValue ?? (query.spec as VariableJson["query"]),
  };
}

export function fromSchemaV2(json: DashboardV2): DashboardJson {
  const { elements, layout, variables = [], annotations = [], timeSettings = {}, ...rest } = json;
  const { from, to, timezone, autoRefresh, ...timepicker } = timeSettings;

  const list = variables.map(toVariable);
  const panels = fromLayout(layout, {
    findPanel(name) {
      const element = lookup(elements, name);
      return element ? toPanel(element.spec) : { title: name, type: "missing element" };
    },
    addVariable(variable) {
      const added = toVariable(variable);
      const existing = list.find(({ name }) => name === added.name);
      if (!existing) list.push(added);
      return !existing || JSON.stringify(existing) === JSON.stringify(added);
    },
  });

  const annotationList = annotations.map(({ spec: { query, options, legacyOptions, ...annotation } }) => ({
    ...options,
    ...legacyOptions,
    ...query?.spec,
    ...annotation,
    datasource: toDataSource({ query, datasource: annotation.datasource }),
  }));
  return {
    ...rest,
    schemaVersion: CLASSIC_SCHEMA_VERSION,
    time: { from, to },
    timezone,
    refresh: autoRefresh,
    timepicker,
    templating: { list },
    annotations: { list: annotationList },
    panels,
  };
}
