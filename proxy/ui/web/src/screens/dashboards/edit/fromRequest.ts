// Derives a dashboard panel from the request of a chart, a log search or a SQL query.

import type { ApiRequest } from "../../../api/client";
import { inferUnit, type Unit } from "../../../query/units";
import type { PanelJson, Target } from "../model/schema";
import { DATA_SOURCES, type TargetLanguage } from "../model/targets";

export const REF_IDS = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"];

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

function toTarget(request: ApiRequest, type: string, refId: string): Target {
  const { path, params = {} } = request;
  const language = languageOf(path);
  const format = type === "table" || type === "heatmap" ? type : "time_series";

  // These queries count per step and have the step in their text, so the panel must not use a shorter one.
  const isPerStep = params.step !== undefined && (language === "logql" || type === "heatmap");
  const interval = isPerStep ? String(params.step) : undefined;
  return {
    refId,
    [DATA_SOURCES[language].field]: queryText(request),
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
  return {
    type,
    title,
    datasource: { type: DATA_SOURCES[language].type },
    targets,
    fieldConfig: { defaults: { unit: units[0] }, overrides },
  };
}
