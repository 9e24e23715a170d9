// Derives a dashboard panel from the request of a chart, a log search or a SQL query.

import type { ApiRequest } from "../../../api/client";
import { inferUnit, type Unit } from "../../../query/units";
import type { PanelJson } from "../model/schema";
import { DATA_SOURCES, type TargetLanguage } from "../model/targets";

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
export function suitableTypes({ path, params }: ApiRequest): [string, ...string[]] {
  if (path.endsWith("/logs/export")) return ["logs"];
  if (path.endsWith("/sql")) return ["table", "timeseries", "stat"];
  if (path.endsWith("/query")) return ["table", "stat", "gauge", "bargauge"];
  const isHistogram = /^sum by \(le\)|\|\s*histogram_over_time/.test(String(params?.query ?? params?.q));
  return isHistogram ? ["heatmap"] : ["timeseries", "stat", "gauge", "bargauge"];
}

export function toPanel({ path, params = {} }: ApiRequest, type: string, title: string): PanelJson {
  const language = languageOf(path);
  const source = DATA_SOURCES[language];
  const text = String(params.query ?? params.q);
  const format = type === "table" || type === "heatmap" ? type : "time_series";
  // These queries count per step and have the step in their text, so the panel must not use a shorter one.
  const isPerStep = params.step !== undefined && (language === "logql" || type === "heatmap");
  const interval = isPerStep ? String(params.step) : undefined;
  const target = { refId: "A", [source.field]: text, format, interval, instant: path.endsWith("/query") };
  const unit = language === "sql" ? undefined : UNITS[inferUnit(language, text)];
  return {
    type,
    title,
    datasource: { type: source.type },
    targets: [target],
    fieldConfig: { defaults: { unit } },
  };
}
