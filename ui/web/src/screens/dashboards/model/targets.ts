// Turns the targets of a panel into queries: resolves their data sources, time range, steps and variables.

import type { EditorLanguage } from "../../../api/series";
import { parseDuration, parseTime, type TimeRange } from "../../../lib/time";
import { interpolate, interpolateValues, referencedNames, type Variables, withMacros } from "./interpolate";
import {
  type DashboardJson,
  type DataSourceRef,
  type PanelJson,
  requireFeature,
  type Target,
  UnsupportedError,
} from "./schema";

/** The type of the data source, and the field of a target that holds the query. */
export const DATA_SOURCES = {
  promql: { type: "prometheus", field: "expr" },
  logql: { type: "loki", field: "expr" },
  traceql: { type: "tempo", field: "query" },
  sql: { type: "tricord-sql", field: "rawSql" },
} as const;

export type TargetLanguage = keyof typeof DATA_SOURCES & EditorLanguage;

const LANGUAGES: Record<string, TargetLanguage> = {
  prometheus: "promql",
  "victoriametrics-datasource": "promql",
  "victoriametrics-metrics-datasource": "promql",
  "grafana-amazonprometheus-datasource": "promql",
  loki: "logql",
  tempo: "traceql",
  "tricord-sql": "sql",
};

const ROUND_INTERVALS_MS = "1s 2s 5s 10s 15s 20s 30s 1m 2m 5m 10m 15m 20m 30m 1h 2h 3h 6h 12h 1d 1w 30d"
  .split(" ")
  .map((text) => parseDuration(text) ?? 0);
/** Prometheus's limit for the points of a series. */
const MAX_POINTS = 11_000;
/** Longer queries are sent as a form, because proxies limit the length of a URL. */
export const MAX_URL_QUERY_LENGTH = 2000;
const TRACE_METRICS = /\|\s*(rate|\w+_over_time)\s*\(/;

/** The settings that all panels of a dashboard share. */
export interface QueryContext {
  dashboard: DashboardJson;
  variables: Variables;
  range: TimeRange;
  scrapeMs: number;
  /** The current time, if the range is relative to it. Only then does a panel's own relative time apply. */
  now?: { timeMs: number; timeZone: string };
}

export interface PanelQuery {
  refId: string;
  language: TargetLanguage;
  text: string;
  kind: "range" | "instant" | "logs";
  range: TimeRange;
  stepMs: number;
  format?: string;
  legend: string;
  maxLines?: number;
}

/** Returns the plugin type of a data source. Identifiers are ignored, because Tricord is every data source. */
export function dataSourceType(ref: DataSourceRef | undefined, dashboard: DashboardJson): string | undefined {
  const type = typeof ref === "string" ? undefined : ref?.type;
  const uid = typeof ref === "string" ? ref : (ref?.uid ?? "");
  if (uid === "-- Mixed --") return undefined;
  if (uid === "__expr__" || uid.startsWith("-- ")) return uid;
  if (type && type !== "datasource" && !type.startsWith("$")) return type;

  const [name] = referencedNames(`${uid} ${type}`);
  const variable = dashboard.templating?.list?.find(
    (item) => item.name === name && item.type === "datasource",
  );
  const input = dashboard.__inputs?.find((item) => item.name === name);
  const guess = /loki|tempo(?!ral)/i.exec(uid)?.[0].toLowerCase();
  return typeof variable?.query === "string" ? variable.query : (input?.pluginId ?? guess);
}

export function toLanguage(type = "prometheus"): TargetLanguage {
  if (type === "__expr__") throw new UnsupportedError("server-side expressions");
  return requireFeature(LANGUAGES, "data source", type);
}

export function targetType(target: Target, panel: PanelJson, dashboard: DashboardJson): string | undefined {
  const panelType = dataSourceType(panel.datasource, dashboard);
  // The targets of a panel that reuses another panel's results may name any data source.
  if (panelType?.startsWith("-- ")) return panelType;
  return dataSourceType(target.datasource, dashboard) ?? panelType;
}

/** Returns the round interval that is nearest to `ms`. */
export function roundInterval(ms: number): number {
  return ROUND_INTERVALS_MS.reduce((best, next) =>
    Math.abs(next - ms) <= Math.abs(best - ms) ? next : best,
  );
}

/** Parses a minimum interval such as `>1m` or `30`. A macro is not a minimum. */
function parseInterval(text: string | undefined, variables: Variables): number | undefined {
  const literal = interpolate(text, variables, "promql").replace(/^>/, "").trim();
  return parseDuration(/^\d+$/.test(literal) ? `${literal}s` : literal) || undefined;
}

/** Applies the panel's relative time and time shift. */
export function panelRange(panel: PanelJson, { range, variables, now }: QueryContext): TimeRange {
  const shift = interpolateValues(panel.timeShift, variables);
  const shiftMs = shift ? parseDuration(shift) : 0;
  if (shiftMs === undefined) throw new UnsupportedError(`time shift "${shift}"`);

  const from = interpolateValues(panel.timeFrom, variables);
  if (!from || !now) return { startMs: range.startMs - shiftMs, endMs: range.endMs - shiftMs };

  const startMs = parseTime(from.startsWith("now") ? from : `now-${from}`, now.timeMs, now.timeZone);
  if (startMs === undefined) throw new UnsupportedError(`panel time "${from}"`);
  return { startMs: startMs - shiftMs, endMs: now.timeMs - shiftMs };
}

function queryKind(target: Target, language: TargetLanguage, text: string): PanelQuery["kind"] {
  if (language === "traceql" && !TRACE_METRICS.test(text)) throw new UnsupportedError("TraceQL searches");
  if (language === "logql" && /^(\s|#.*\n)*\{/.test(text)) return "logs";
  if (language === "logql" && target.queryType) return target.queryType === "instant" ? "instant" : "range";
  const isInstant = target.instant && (!target.range || target.format === "table");
  return isInstant && language !== "traceql" ? "instant" : "range";
}

/** Returns the queries of a panel that is `width` pixels wide. Throws if a query cannot be run as intended. */
export function planQueries(panel: PanelJson, context: QueryContext, width: number): PanelQuery[] {
  const { dashboard, variables, scrapeMs } = context;
  if (dashboard.templating?.list?.some(({ filters }) => filters?.length))
    throw new UnsupportedError("ad hoc filters");

  const range = panelRange(panel, context);
  const lengthMs = range.endMs - range.startMs;
  const naturalMs = roundInterval(lengthMs / (Number(panel.maxDataPoints) || width));
  const panelMinMs = parseInterval(panel.interval, variables);

  return (panel.targets ?? []).flatMap((target, index) => {
    if (target.hide) return [];
    const language = toLanguage(targetType(target, panel, dashboard));
    const source = target[DATA_SOURCES[language].field];
    if (!source && (target.query || target.rawSql || "target" in target || "measurement" in target))
      throw new UnsupportedError("queries for other data sources than Prometheus, Loki and Tempo");
    if (!source?.trim()) return [];

    const targetMinMs = parseInterval(target.interval, variables);
    const intervalMs = Math.max(naturalMs, panelMinMs ?? scrapeMs);
    const sampleMs = targetMinMs ?? scrapeMs;
    const rateMs = Math.max(intervalMs + sampleMs, 4 * sampleMs);
    const isRateStep = referencedNames(String(target.interval)).includes("__rate_interval");
    const minStepMs = isRateStep ? rateMs : (targetMinMs ?? panelMinMs ?? scrapeMs);
    const isLoki = language === "logql";
    const fixedMs =
      language !== "promql" && typeof target.step === "string"
        ? parseInterval(target.step, variables)
        : undefined;
    const factor = (isLoki && target.resolution) || target.intervalFactor || 1;
    const wantedMs = (fixedMs ?? Math.max(naturalMs, minStepMs)) * factor;
    const stepMs = Math.max(wantedMs, Math.ceil(lengthMs / MAX_POINTS / 1000) * 1000);

    const macros = withMacros(variables, range, stepMs, rateMs);
    const kind = queryKind(target, language, interpolate(source, macros, language));
    const isWholeRange = isLoki && kind === "instant";
    const text = interpolate(
      isWholeRange ? source.replaceAll("$__auto]", "$__range]") : source,
      macros,
      language,
    );
    const legend = interpolate(target.legendFormat, macros);
    const refId = target.refId ?? String.fromCharCode(65 + index);
    return {
      refId,
      language,
      text,
      kind,
      range,
      stepMs,
      legend,
      format: target.format,
      maxLines: target.maxLines,
    };
  });
}
