// Replaces variables and macros in queries and text.

import type { EditorLanguage } from "../../../api/series";
import { escapeRegex } from "../../../lib/escape";
import { type TimeRange, toDurationLiteral } from "../../../lib/time";
import { requireFeature, type VariableJson } from "./schema";

const REFERENCE = /\$(\w+)|\[\[(\w+)(?::(\w+))?\]\]|\$\{([^:{}]+)(?::([^}]+))?\}/g;
export const LEADING_REFERENCE = new RegExp(`^(?:${REFERENCE.source})`);
export const ALL_VALUE = "$__all";

export interface VariableOption {
  text: string;
  value: string;
}

export interface Variable {
  json: VariableJson;
  options: VariableOption[];
  /** With All, this has every option. */
  selected: VariableOption[];
  isAll: boolean;
  /** Why the options are unknown. A query that uses the variable fails with this message. */
  error?: string;
}

export type Variables = ReadonlyMap<string, Variable>;

function escapeString(text: string): string {
  return text.replace(/[\\"]/g, "\\$&");
}

function alternatives(patterns: string[]): string {
  return patterns.length > 1 ? `(${patterns.join("|")})` : patterns.join();
}

function quoteSql(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

const FORMATS: Record<string, (values: string[], variable: Variable) => string> = {
  raw: (values) => values.join(),
  csv: (values) => values.join(),
  pipe: (values) => values.join("|"),
  regex: (values) => alternatives(values.map(escapeRegex)),
  glob: (values) => (values.length > 1 ? `{${values.join()}}` : values.join()),
  json: (values, { json }) => JSON.stringify(json.multi ? values : values[0]),
  singlequote: (values) => values.map((value) => `'${value.replaceAll("'", "\\'")}'`).join(),
  doublequote: (values) => values.map((value) => `"${escapeString(value)}"`).join(),
  sqlstring: (values) => values.map(quoteSql).join(),
  percentencode: (values) => encodeURIComponent(values.join()),
  uriencode: (values) => encodeURI(values.join()),
  // The default in links. A colon stays, so that a value can be a host with a port.
  link: (values) => encodeURIComponent(values.join()).replaceAll("%3A", ":"),
  queryparam: (values, { json, isAll }) =>
    String(new URLSearchParams((isAll ? [ALL_VALUE] : values).map((value) => [`var-${json.name}`, value]))),
  date: ([ms]) => new Date(Number(ms)).toISOString(),
  "date:iso": ([ms]) => new Date(Number(ms)).toISOString(),
  "date:seconds": ([ms]) => String(Math.floor(Number(ms) / 1000)),
  text: (_, { selected, isAll }) => (isAll ? "All" : selected.map(({ text }) => text).join(" + ")),
};

function formatVariable(variable: Variable, format: string | undefined, language?: EditorLanguage): string {
  const { json, isAll, error } = variable;
  if (error && language) throw new Error(`Variable ${json.name}: ${error}`);

  const values = variable.selected.map(({ value }) => value);
  const name = format ?? (language ? undefined : "text");
  if (isAll && name === "link") return encodeURIComponent(ALL_VALUE);
  if (isAll && json.allValue && name !== "text" && name !== "queryparam") return json.allValue;
  if (name) return requireFeature(FORMATS, "variable format", name)(values, variable);

  const isList = json.multi || json.includeAll;
  if (language === "sql") return isList ? values.map(quoteSql).join() : quoteSql(values.join()).slice(1, -1);
  // A text box or a constant may hold a part of a query, including its quotes.
  if (json.type === "textbox" || json.type === "constant" || (json.type === "custom" && !isList))
    return values.join();
  if (!isList) return escapeString(values.join());
  const patterns = values.map((value) => escapeString(escapeRegex(value)));
  return language === "logql" ? patterns.join("|") : alternatives(patterns);
}

/** Replaces the variables in a query, or in display text if there is no `language`. Unknown names stay. */
export function interpolate(text: unknown, variables: Variables, language?: EditorLanguage): string {
  return replaceReferences(text, variables, { language });
}

/** Replaces the variables in a setting or a link with their values, which may differ from their display texts. */
export function interpolateValues(text: unknown, variables: Variables, defaultFormat = "glob"): string {
  return replaceReferences(text, variables, { defaultFormat });
}

function replaceReferences(
  text: unknown,
  variables: Variables,
  { language, defaultFormat }: { language?: EditorLanguage; defaultFormat?: string },
): string {
  return String(text ?? "").replace(REFERENCE, (reference, plain, old, oldFormat, braced, format) => {
    const variable = variables.get(plain ?? old ?? braced);
    if (!variable) return reference;
    try {
      return formatVariable(variable, oldFormat ?? format ?? defaultFormat, language);
    } catch (error) {
      if (language) throw error;
      return reference;
    }
  });
}

export function referencedNames(text: string): string[] {
  return [...text.matchAll(REFERENCE)].map((match) => match[1] ?? match[2] ?? match[4] ?? "");
}

/** Adds constants, such as macros. */
export function withConstants(variables: Variables, constants: Record<string, string | number>): Variables {
  const result = new Map(variables);
  for (const [name, value] of Object.entries(constants)) {
    const selected = [{ text: String(value), value: String(value) }];
    result.set(name, { json: { name, type: "constant" }, options: selected, selected, isAll: false });
  }
  return result;
}

export function withRangeMacros(variables: Variables, range: TimeRange): Variables {
  const seconds = Math.round((range.endMs - range.startMs) / 1000);
  return withConstants(variables, {
    __from: range.startMs,
    __to: range.endMs,
    __range: `${seconds}s`,
    __range_s: seconds,
    __range_ms: seconds * 1000,
  });
}

/** Adds the macros that describe the time range and the step of a query. */
export function withMacros(
  variables: Variables,
  range: TimeRange,
  stepMs: number,
  rateMs: number,
): Variables {
  return withConstants(withRangeMacros(variables, range), {
    __interval: toDurationLiteral(stepMs),
    __interval_ms: stepMs,
    __auto: toDurationLiteral(stepMs),
    __rate_interval: toDurationLiteral(rateMs),
    __rate_interval_ms: rateMs,
  });
}
