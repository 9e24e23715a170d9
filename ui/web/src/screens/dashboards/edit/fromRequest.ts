// Derives a dashboard panel from the request of a chart, a log search or a SQL query.

import type { ApiRequest } from "../../../api/client";
import { parseDuration } from "../../../lib/time";
import { inferUnit, type Unit } from "../../../query/units";
import type { DashboardJson, PanelJson, Target } from "../model/schema";
import { DATA_SOURCES, type TargetLanguage, targetType } from "../model/targets";

export const REF_IDS = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"];
/** Names a series that has one label by the label's value. */
export const AUTO_LEGEND = "__auto";

/** A query that counts log lines. The groups are the text before its window, and the window. */
const LINE_COUNT = /^(sum by \(\w+\) \(count_over_time\(.* )\[(\w+)\]\)\)$/s;
const MAX_BARS = 120;
const STACKED_BARS = { drawStyle: "bars", fillOpacity: 100, stacking: { mode: "normal" } };
const LEVEL_OVERRIDES = Object.entries({ fatal: "red", error: "red", warn: "orange", info: "blue" }).map(
  ([level, fixedColor]) => ({
    matcher: { id: "byName", options: level },
    properties: [{ id: "color", value: { mode: "fixed", fixedColor } }],
  }),
);

const UNITS: Record<Unit, string> = {
  number: "short",
  rate: "count:/s",
  ratio: "percentunit",
  seconds: "s",
  milliseconds: "ms",
  bytes: "bytes",
  byteRate: "binBps",
};

function languageOf(path: string): TargetLanguage {
  if (path.endsWith("/sql")) return "sql";
  if (path.startsWith("/tempo")) return "traceql";
  return /^\/loki|\/logs\//.test(path) ? "logql" : "promql";
}

/** Returns the panel types that suit a request, the most likely one first. */
export function suitableTypes(request: ApiRequest): [string, ...string[]] {
  const { path } = request;
  if (path.endsWith("/logs/export")) return ["logs"];
  if (path.endsWith("/sql")) return ["table", "timeseries", "stat"];
  if (path.endsWith("/query")) return ["table", "stat", "gauge", "bargauge"];
  const isHistogram = /^sum by \(le\)|\|\s*histogram_over_time/.test(queryText(request));
  return isHistogram ? ["heatmap"] : ["timeseries", "stat", "gauge", "bargauge"];
}

export function queryText({ params }: ApiRequest): string {
  return String(params?.query ?? params?.q);
}

/** If a request counts the log lines of each step, returns its query with a window that follows the panel's step. */
function toVolumeQuery(request: ApiRequest): string | undefined {
  const [, start, window = ""] = LINE_COUNT.exec(queryText(request)) ?? [];
  const step = String(request.params?.step);

  const isVolume =
    start && languageOf(request.path) === "logql" && parseDuration(window) === parseDuration(step);
  return isVolume ? `${start}[$__auto]))` : undefined;
}

function toTarget(request: ApiRequest, type: string, refId: string): Target {
  const { path, params = {} } = request;
  const language = languageOf(path);
  const format = type === "table" || type === "heatmap" ? type : "time_series";
  const volumeQuery = type === "timeseries" ? toVolumeQuery(request) : undefined;

  // These queries count per step and have the step in their text, so the panel must not use a shorter one.
  const isPerStep = params.step !== undefined && (language === "logql" || type === "heatmap");
  const interval = isPerStep && !volumeQuery ? String(params.step) : undefined;
  return {
    refId,
    [DATA_SOURCES[language].field]: volumeQuery ?? queryText(request),
    legendFormat: format === "time_series" ? AUTO_LEGEND : undefined,
    format,
    interval,
    instant: path.endsWith("/query"),
  };
}

/** All requests must have the same language. */
export function toPanel(
  requests: readonly [ApiRequest, ...ApiRequest[]],
  type: string,
  title: string,
): PanelJson {
  const language = languageOf(requests[0].path);
  const targets = requests.map((request, index) => toTarget(request, type, REF_IDS[index] ?? ""));
  const units = requests.map((request) =>
    language === "sql" ? undefined : UNITS[inferUnit(language, queryText(request))],
  );

  const overrides = targets
    .map(({ refId }, index) => ({
      matcher: { id: "byFrameRefID", options: refId },
      properties: [{ id: "unit", value: units[index] }],
    }))
    .filter((_, index) => units[index] !== units[0]);
  const isVolume = type === "timeseries" && requests.every(toVolumeQuery);
  const isByLevel = queryText(requests[0]).startsWith("sum by (detected_level)");

  return {
    type,
    title,
    datasource: { type: DATA_SOURCES[language].type },
    targets,
    maxDataPoints: isVolume ? MAX_BARS : undefined,
    fieldConfig: {
      defaults: { unit: units[0], custom: isVolume ? STACKED_BARS : undefined },
      overrides: isByLevel ? [...overrides, ...LEVEL_OVERRIDES] : overrides,
    },
  };
}

/** Sets the unit of a panel to that of its first query. */
export function withInferredUnit(panel: PanelJson, dashboard: DashboardJson): PanelJson {
  const [target = {}] = panel.targets ?? [];
  const type = targetType(target, panel, dashboard) ?? DATA_SOURCES.promql.type;
  const language = (["promql", "logql", "traceql"] as const).find((name) => DATA_SOURCES[name].type === type);
  const unit = language ? inferUnit(language, target[DATA_SOURCES[language].field] ?? "") : "number";

  const defaults = { ...panel.fieldConfig?.defaults, unit: UNITS[unit] };
  return { ...panel, fieldConfig: { ...panel.fieldConfig, defaults } };
}
