// Suggests scopes, attributes, intrinsics, values and functions in TraceQL.

import { quote } from "../../lib/escape";
import { formatAttribute } from "../../query/spanFilters";
import type { Token } from "../../query/tokens";
import {
  TRACEQL_ENUMS,
  TRACEQL_INTRINSICS,
  TRACEQL_METRIC_FUNCTIONS,
  TRACEQL_STAGES,
} from "../../query/vocabulary";
import {
  type Cursor,
  type Lookup,
  MAX_VALUES,
  type Suggestion,
  suggestFunctions,
  toSuggestions,
} from "./cursor";

const API = "/tempo/api/v2/search";
const SCOPES = ["span.", "resource.", "event.", "link.", "instrumentation.", "parent."];

export async function suggest(cursor: Cursor, lookup: Lookup): Promise<Suggestion[]> {
  const { before, brackets, word } = cursor;
  const [field, previous = ""] = [before.at(-2), before.at(-1)?.text];
  const isInFilter = brackets.some((index) => before[index]?.text === "{");
  const isField = field?.kind === "attribute" || TRACEQL_INTRINSICS.includes(field?.text ?? "");
  if (field && isField && /^(=~?|![=~])$/.test(previous)) return suggestValues(field, cursor, lookup);
  if (word?.kind === "string") return [];
  if (previous === "|") return suggestFunctions([...TRACEQL_METRIC_FUNCTIONS, ...TRACEQL_STAGES]);
  if (previous === ")" && word && !isInFilter) return suggestFunctions(["by", "with"]);
  if (previous === "(" && field?.text === "some") return toSuggestions(["event", "link"], "keyword");
  const isArgument = before[(brackets.at(-1) ?? 0) - 1]?.kind === "name";
  const expectsOperand = before.at(-1)?.kind === "symbol" && previous !== ")";
  // After an operator such as `>`, a number is more likely than a field.
  if (!(isInFilter || isArgument) || !expectsOperand || !(word || /^([{(,!]|&&|\|\|)$/.test(previous)))
    return [];
  return [
    ...toSuggestions(SCOPES, "scope"),
    ...toSuggestions(TRACEQL_INTRINSICS, "intrinsic"),
    ...suggestFunctions(isInFilter ? ["some"] : []),
    ...(await suggestAttributes(word?.text.startsWith("parent.") ? "parent." : "", lookup)),
  ];
}

async function suggestAttributes(prefix: string, lookup: Lookup): Promise<Suggestion[]> {
  const response = await lookup<{ scopes: { name: string; tags: string[] }[] }>({ path: `${API}/tags` });
  const scopes = prefix ? ["span.", "resource."] : SCOPES;
  const attributes = (response?.scopes ?? [])
    .filter(({ name }) => scopes.includes(`${name}.`))
    .flatMap(({ name, tags }) =>
      tags.slice(0, MAX_VALUES).map((tag) => formatAttribute(`${prefix}${name}.${tag}`)),
    );
  return toSuggestions(attributes, "attribute");
}

async function suggestValues(field: Token, { query, before }: Cursor, lookup: Lookup): Promise<Suggestion[]> {
  const keywords = TRACEQL_ENUMS.get(field.text.replace(/^span:/, ""));
  if (keywords) return toSuggestions(keywords);
  // The server applies the complete conditions of an unfinished filter.
  const start = before.findLast(({ text }) => text === "{")?.from;
  const q = before.at(-3)?.text === "&&" ? `${query.slice(start, field.from)}}` : "";
  const response = await lookup<{ tagValues: { type: string; value: string }[] }>({
    path: `${API}/tag/${encodeURIComponent(field.text)}/values`,
    params: { q, limit: MAX_VALUES },
  });
  return (response?.tagValues ?? []).map(({ type, value }) => ({
    label: value,
    insert: type === "string" ? quote(value) : value,
  }));
}
