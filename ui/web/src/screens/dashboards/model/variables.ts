// Loads the options of a dashboard's variables in the order of their dependencies, and selects their values.

import { parseDuration, toDurationLiteral } from "../../../lib/time";
import {
  ALL_VALUE,
  interpolateValues,
  referencedNames,
  type Variable,
  type VariableOption,
  type Variables,
  withConstants,
  withMacros,
  withRangeMacros,
} from "./interpolate";
import { toRegExp, UnsupportedError, type VariableJson } from "./schema";
import { roundInterval } from "./targets";
import { queryValues, type ValueSource, variableQuery } from "./variableQueries";

export { variableQuery };

/** The URL parameter that lists the variables that the user has changed. */
export const CHANGED_PARAM = "changed";
const AUTO_VALUE = "$__auto";
/** The types whose values a link can choose freely. */
const OPEN_TYPES = ["query", "custom", "interval"];
const collator = new Intl.Collator("en", { numeric: true });

export interface VariableSource extends ValueSource {
  /** The URL's parameters. `var-NAME` replaces the saved selection. */
  search: URLSearchParams;
}

function toOption(value: string): VariableOption {
  return { text: value, value };
}

/** Returns the options in one value. With the flag `g`, the text and the value may come from different matches. */
function matchOptions(item: string, pattern: RegExp, isGlobal: boolean): VariableOption[] {
  const matches = [...item.matchAll(pattern)].slice(0, isGlobal ? undefined : 1);
  const findGroup = (name: string): string | undefined =>
    matches.map(({ groups }) => groups?.[name]).find((group) => group !== undefined);

  const text = findGroup("text");
  const value = findGroup("value") ?? text;
  return value === undefined
    ? matches.map((match) => toOption(match[1] ?? item))
    : [{ text: text ?? value, value }];
}

/** Filters values by the variable's regular expression, extracts its groups, and sorts the options. */
export function extractOptions(values: string[], regex: string, sort = 0): VariableOption[] {
  const { source, flags } = regex ? toRegExp(regex) : /^/;
  const pattern = new RegExp(source, `${flags}g`);
  const isGlobal = /^\/.*\/\w*g\w*$/s.test(regex);
  const matched = values.flatMap((item) => matchOptions(item, pattern, isGlobal));
  const options = new Map(matched.map((option) => [option.value, option]));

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
    case "switch": {
      const [on, off] = json.options ?? [];
      return [
        { text: "Off", value: off?.value ?? "false" },
        { text: "On", value: on?.value ?? "true" },
      ];
    }
    case "datasource":
    case "adhoc":
      return [toOption("Tricord")];
    default:
      throw new UnsupportedError(`variable type "${json.type}"`);
  }
}

/**
 * A value in the URL stays even if it is not an option, because the data of another value would mislead. Only a
 * change of a variable that this one depends on, `hasChangedParent`, drops such a value.
 */
function select(
  json: VariableJson,
  options: VariableOption[],
  { search, range }: VariableSource,
  hasChangedParent: boolean,
): Variable {
  const fromUrl = search.getAll(`var-${json.name}`);
  const saved = [json.current?.value ?? []].flat().map(String);
  const wanted = fromUrl.length > 0 ? fromUrl : saved;
  if (json.type === "textbox" && wanted.length > 0)
    return { json, options, selected: wanted.slice(0, 1).map(toOption), isAll: false };

  const wantedValues = new Set(wanted);
  const byValue = options.filter(({ value }) => wantedValues.has(value));
  const listed = byValue.length > 0 ? byValue : options.filter(({ text }) => wantedValues.has(text));

  // Older links select All by its text.
  const known = new Set(["", ALL_VALUE, "All", ...options.flatMap(({ text, value }) => [text, value])]);
  const keepsUnknown = !hasChangedParent && OPEN_TYPES.includes(json.type);
  const unknown = keepsUnknown ? fromUrl.filter((value) => !known.has(value)) : [];
  const found = [...listed, ...unknown.map(toOption)];
  if (json.includeAll && (wantedValues.has(ALL_VALUE) || found.length === 0))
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
  const constants = withConstants(withRangeMacros(new Map(), range), {
    ...Object.fromEntries(inputs.map(({ name, value }) => [name, value ?? ""])),
    __dashboard: dashboard.title,
    "__dashboard.uid": dashboard.uid ?? "",
  });
  const intervalMs = roundInterval(Math.max(60_000, (range.endMs - range.startMs) / 100));
  const macros = withMacros(constants, range, intervalMs, 4 * intervalMs);
  const pending = new Map<VariableJson, Promise<[string, Variable]>>();
  const changed = new Set(source.search.getAll(CHANGED_PARAM));

  async function load(json: VariableJson, path: VariableJson[]): Promise<[string, Variable]> {
    const names = referencedNames(`${variableQuery(json)} ${json.regex}`);
    // Ignoring the variables on the path breaks cycles.
    const parents = list.filter((other) => names.includes(other.name) && !path.includes(other));
    const resolved = await Promise.all(parents.map((parent) => resolve(parent, path)));
    const hasChangedParent = parents.some(({ name }) => changed.has(name));
    if (hasChangedParent) changed.add(json.name);

    try {
      const options = await loadOptions(json, new Map([...macros, ...resolved]), source);
      return [json.name, select(json, options, source, hasChangedParent)];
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
