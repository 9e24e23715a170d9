// Runs the queries of variables, such as `label_values(up, job)`.

import type { ApiRequest } from "../../../api/client";
import { secondsParams, type VectorData } from "../../../api/series";
import type { Labels } from "../../../lib/format";
import { msToNanos, type TimeRange } from "../../../lib/time";
import { interpolate, type Variables } from "./interpolate";
import { type DashboardJson, lookup, UnsupportedError, type VariableJson } from "./schema";
import { dataSourceType, MAX_URL_QUERY_LENGTH, toLanguage } from "./targets";

const LOKI_LABEL_NAMES = 0;

export interface ValueSource {
  dashboard: DashboardJson;
  range: TimeRange;
  fetch<T>(request: ApiRequest): Promise<T>;
}

/** Formats a series as Grafana does, because the regular expressions of variables depend on it. */
function formatSeries({ __name__: name = "", ...labels }: Labels): string {
  const pairs = Object.entries(labels).map(([label, value]) => `${label}="${value}"`);
  return `${name}{${pairs.join()}}`;
}

/** Returns the query of a variable as text, which is also the older form of Loki's query objects. */
export function variableQuery({ query, definition = "" }: VariableJson): string {
  if (typeof query !== "object" || !query) return String(query ?? "");
  if (query.query !== undefined) return query.query;
  if (query.type === LOKI_LABEL_NAMES) return "label_names()";
  if (!query.label) return definition;
  return `label_values(${query.stream ? `${query.stream}, ` : ""}${query.label})`;
}

export async function queryValues(
  json: VariableJson,
  variables: Variables,
  source: ValueSource,
): Promise<string[]> {
  const { range, fetch } = source;
  const language = toLanguage(dataSourceType(json.datasource, source.dashboard));
  if (language !== "promql" && language !== "logql") throw new UnsupportedError(`${language} variables`);

  const query = interpolate(variableQuery(json), variables, language).trim();
  const isLoki = language === "logql";
  const prefix = isLoki ? "/loki/api/v1" : "/api/v1";
  const times = isLoki
    ? { start: msToNanos(range.startMs), end: msToNanos(range.endMs) }
    : secondsParams(range);
  const isForm = query.length > MAX_URL_QUERY_LENGTH;
  const list = async <T = string>(path: string, selector?: string): Promise<T[]> => {
    const key = isLoki && path !== "series" ? "query" : "match[]";
    const params = { ...times, [key]: selector?.trim().replace(/^\{\s*\}$/, "") };
    const values = await fetch<T[]>({ path: `${prefix}/${path}`, params, isForm });
    // Loki omits `data` if there are no values.
    return Array.isArray(values) ? values : [];
  };

  const [, name, argument = ""] =
    /^(label_names|label_values|metrics|query_result)\s*\((.*)\)$/s.exec(query) ?? [];
  if (name === "label_names") return list("labels", argument);
  if (name === "metrics") return (await list("label/__name__/values")).filter((item) => item.match(argument));
  if (name === "label_values") {
    const [, selector, label = ""] = /^(?:(.*),)?\s*"?([^,"]*?)"?\s*$/s.exec(argument) ?? [];
    if (!isForm || isLoki) return list(`label/${encodeURIComponent(label)}/values`, selector);

    // The Prometheus API accepts POST for series, but not for label values.
    const series = await list<Labels>("series", selector);
    return [...new Set(series.flatMap((labels) => lookup(labels, label) ?? []))].sort();
  }
  if (name === "query_result") {
    const params = { query: argument, time: range.endMs / 1000 };
    const request = { path: "/api/v1/query", params, isForm };
    const { result } = await fetch<VectorData | { result: [number, string] }>(request);
    if (typeof result[0] === "number") return [String(result[1])];
    return (result as VectorData["result"]).map(
      ({ metric, value }) => `${formatSeries(metric)} ${value[1]} ${value[0] * 1000}`,
    );
  }
  return query ? (await list<Labels>("series", query)).map(formatSeries) : [];
}
