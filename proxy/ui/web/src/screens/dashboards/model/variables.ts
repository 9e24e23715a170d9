// Loads the options of a dashboard's variables in the order of their dependencies, and selects their values.

import type { ApiRequest } from "../../../api/client";
import { secondsParams, type VectorData } from "../../../api/series";
import { formatLabels, type Labels } from "../../../lib/format";
import { msToNanos, parseDuration, type TimeRange, toDurationLiteral } from "../../../lib/time";
import {
  interpolate,
  interpolateValues,
  referencedNames,
  type Variable,
  type VariableOption,
  type Variables,
  withConstants,
  withMacros,
} from "./interpolate";
import { type DashboardJson, toRegExp, UnsupportedError, type VariableJson } from "./schema";
import { dataSourceType, roundInterval, toLanguage } from "./targets";

export const ALL_VALUE = "$__all";
const AUTO_VALUE = "$__auto";
const collator = new Intl.Collator("en", { numeric: true });

export interface VariableSource {
  dashboard: DashboardJson;
  range: TimeRange;
  /** The URL's parameters. `var-NAME` replaces the saved selection. */
  search: URLSearchParams;
  fetch<T>(request: ApiRequest): Promise<T>;
}

/** Returns the query of a variable as text, which is also the older form of Loki's query objects. */
export function variableQuery({ query }: VariableJson): string {
  if (typeof query !== "object" || !query) return String(query ?? "");
  if (query.query !== undefined) return query.query;
  if (!query.label) return "label_names()";
  return `label_values(${query.stream ? `${query.stream}, ` : ""}${query.label})`;
}

async function queryValues(
  json: VariableJson,
  variables: Variables,
  source: VariableSource,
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
  const list = async <T = string>(path: string, selector?: string): Promise<T[]> => {
    const params = { ...times, [isLoki ? "query" : "match[]"]: selector?.trim() };
    const values = await fetch<T[]>({ path: `${prefix}/${path}`, params });
    // Loki omits `data` if there are no values.
    return Array.isArray(values) ? values : [];
  };

  const [, name, argument = ""] =
    /^(label_names|label_values|metrics|query_result)\s*\((.*)\)$/s.exec(query) ?? [];
  if (name === "label_names") return list("labels", argument);
  if (name === "metrics") return (await list("label/__name__/values")).filter((item) => item.match(argument));
  if (name === "label_values") {
    const [, selector, label = ""] = /^(?:(.*),)?\s*"?([^,"]*?)"?\s*$/s.exec(argument) ?? [];
    return list(`label/${encodeURIComponent(label)}/values`, selector);
  }
  if (name === "query_result") {
    const params = { query: argument, time: range.endMs / 1000 };
    const { result } = await fetch<VectorData>({ path: "/api/v1/query", params });
    return result.map(({ metric, value }) => `${formatLabels(metric)} ${value[1]} ${value[0] * 1000}`);
  }
  return query
    ? (await list<Labels>("series", query)).map((labels) => formatLabels(labels).replaceAll('", ', '",'))
    : [];
}

function toOption(value: string): VariableOption {
  return { text: value, value };
}

/** Filters values by the variable's regular expression, extracts its groups, and sorts the options. */
export function extractOptions(values: string[], regex: string, sort = 0): VariableOption[] {
  const pattern = regex ? toRegExp(regex) : /^/;
  const options = new Map<string, VariableOption>();
  for (const item of values) {
    const match = pattern.exec(item);
    if (!match) continue;
    const value = match.groups?.value ?? match.groups?.text ?? match[1] ?? item;
    options.set(value, { text: match.groups?.text ?? value, value });
  }

  const result = [...options.values()];
  // Odd modes ascend and even modes descend.
  const direction = sort % 2 === 1 ? 1 : -1;
  return sort ? result.sort((a, b) => direction * collator.compare(a.text, b.text)) : result;
}

async function loadOptions(
  json: VariableJson,
  variables: Variables,
  source: VariableSource,
): Promise<VariableOption[]> {
  const query = variableQuery(json);
  switch (json.type) {
    case "query": {
      const regex = interpolateValues(json.regex, variables, "regex");
      return extractOptions(await queryValues(json, variables, source), regex, json.sort);
    }
    case "custom":
    case "interval": {
      const items = interpolateValues(query, variables, "csv").match(/(\\,|[^,])+/g) ?? [];
      const options = items.map((item) => {
        const [text = "", value = text] = item.replaceAll("\\,", ",").trim().split(" : ");
        return { text, value };
      });
      return json.auto ? [{ text: "auto", value: AUTO_VALUE }, ...options] : options;
    }
    case "constant":
    case "textbox":
      return [toOption(interpolateValues(query, variables))];
    case "datasource":
    case "adhoc":
      return [toOption("Tricord")];
    default:
      throw new UnsupportedError(`variable type "${json.type}"`);
  }
}

function select(json: VariableJson, options: VariableOption[], { search, range }: VariableSource): Variable {
  const fromUrl = search.getAll(`var-${json.name}`);
  const saved = [json.current?.value ?? []].flat().map(String);
  const wanted = fromUrl.length > 0 ? fromUrl : saved;
  if (json.type === "textbox" && wanted.length > 0)
    return { json, options, selected: wanted.slice(0, 1).map(toOption), isAll: false };

  const found = options.filter(({ value }) => wanted.includes(value));
  if (json.includeAll && (wanted.includes(ALL_VALUE) || found.length === 0))
    return { json, options, selected: options, isAll: true };

  const fallback = options.length > 0 ? options : fromUrl.map(toOption);
  const selected = found.length > 0 && json.multi ? found : [...found, ...fallback].slice(0, 1);
  if (selected[0]?.value !== AUTO_VALUE) return { json, options, selected, isAll: false };

  const naturalMs = roundInterval((range.endMs - range.startMs) / (json.auto_count || 30));
  const value = toDurationLiteral(Math.max(naturalMs, parseDuration(json.auto_min ?? "10s") ?? 0));
  return { json, options, selected: [{ text: "auto", value }], isAll: false };
}

/** Resolves all variables. Independent ones load concurrently, and a failed one gets an `error`. */
export async function resolveVariables(source: VariableSource): Promise<Variables> {
  const { dashboard, range } = source;
  const list = dashboard.templating?.list ?? [];
  const inputs = (dashboard.__inputs ?? []).filter(({ type }) => type === "constant");
  const constants = withConstants(
    new Map(),
    Object.fromEntries(inputs.map(({ name, value }) => [name, value ?? ""])),
  );
  const intervalMs = roundInterval(Math.max(60_000, (range.endMs - range.startMs) / 100));
  const macros = withMacros(constants, range, intervalMs, 4 * intervalMs);
  const pending = new Map<VariableJson, Promise<[string, Variable]>>();

  async function load(json: VariableJson, path: VariableJson[]): Promise<[string, Variable]> {
    const names = referencedNames(`${variableQuery(json)} ${json.regex}`);
    // Ignoring the variables on the path breaks cycles.
    const parents = list.filter((other) => names.includes(other.name) && !path.includes(other));
    const resolved = await Promise.all(parents.map((parent) => resolve(parent, path)));
    try {
      const options = await loadOptions(json, new Map([...macros, ...resolved]), source);
      return [json.name, select(json, options, source)];
    } catch (error) {
      return [json.name, { json, options: [], selected: [], isAll: false, error: (error as Error).message }];
    }
  }

  function resolve(json: VariableJson, path: VariableJson[]): Promise<[string, Variable]> {
    const promise = pending.get(json) ?? load(json, [...path, json]);
    pending.set(json, promise);
    return promise;
  }

  return new Map([...constants, ...(await Promise.all(list.map((json) => resolve(json, []))))]);
}
