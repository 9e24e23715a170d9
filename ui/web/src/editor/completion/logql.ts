// Suggests labels, values, pipeline stages, detected fields and functions in LogQL.

import { quote } from "../../lib/escape";
import { splitTokens, type Token, tokensInside } from "../../query/tokens";
import { LABEL_LIST_KEYWORD, LOGQL_FUNCTIONS, LOGQL_STAGES, OPERATOR_KEYWORDS } from "../../query/vocabulary";
import {
  type Cursor,
  type Lookup,
  MAX_VALUES,
  type Suggestion,
  suggestFunctions,
  toSuggestions,
} from "./cursor";

const API = "/loki/api/v1";
const MATCH_OPERATOR = /^(=~?|![=~])$/;

export async function suggest(cursor: Cursor, lookup: Lookup): Promise<Suggestion[]> {
  const { before, brackets, word } = cursor;
  const bracket = brackets.at(-1) ?? -1;
  const [name = "", previous = ""] = [before.at(-2)?.text, before.at(-1)?.text];
  if (before[bracket]?.text === "{") return suggestInSelector(tokensInside(before, bracket), lookup);
  const query = findLogQuery(cursor);
  // In `| json != "text"`, the operator starts a line filter.
  if (MATCH_OPERATOR.test(previous) && before.at(-2)?.kind === "name" && !LOGQL_STAGES.includes(name)) {
    return suggestFieldValues(name, query, lookup);
  }
  if (word?.kind === "string") return [];
  if (previous === "|")
    return [...toSuggestions(LOGQL_STAGES, "stage"), ...(await suggestFields(query, lookup))];
  if (LABEL_LIST_KEYWORD.test(before[bracket - 1]?.text ?? "") || /^(unwrap|keep|drop)$/.test(previous)) {
    return suggestFields(query, lookup);
  }
  if (!word && before.length > 0) return [];
  if (/^(and|or|,)$/.test(previous) && query && isInPipeline(before)) return suggestFields(query, lookup);
  const isAfterOperand = /^[)\]]$/.test(previous) || LOGQL_FUNCTIONS.includes(previous);
  return isAfterOperand ? toSuggestions(OPERATOR_KEYWORDS, "keyword") : suggestFunctions(LOGQL_FUNCTIONS);
}

function isInPipeline(before: readonly Token[]): boolean {
  return before.findLast(({ text }) => text === "|" || text === "]")?.text === "|";
}

/** Returns the last selector with its finished stages, or an empty string. */
function findLogQuery({ query, before }: Cursor): string {
  const start = before.findLastIndex(({ text }) => text === "{");
  if (start < 0) return "";
  const tokens = before.slice(start);
  const rangeStart = tokens.findIndex(({ text }) => text === "[" || text === "unwrap");
  const stages = tokens.slice(0, rangeStart < 0 ? undefined : rangeStart + 1);
  const isFinished = stages.at(-1)?.text === "[";
  const end = isFinished ? stages.at(-1) : stages.findLast(({ text }) => text === "|");
  return end ? query.slice(tokens[0]?.from, end.from).trim() : "";
}

function toValues(values: readonly string[] | undefined): Suggestion[] {
  return Array.isArray(values)
    ? values.slice(0, MAX_VALUES).map((label) => ({ label, insert: quote(label) }))
    : [];
}

async function suggestLabels(query: string, lookup: Lookup, api = API): Promise<Suggestion[]> {
  const labels = await lookup<string[]>({ path: `${api}/labels`, params: { query } });
  return toSuggestions(Array.isArray(labels) ? labels : [], "label");
}

async function suggestLabelValues(
  name: string,
  query: string,
  lookup: Lookup,
  api = API,
): Promise<Suggestion[]> {
  return toValues(
    await lookup({ path: `${api}/label/${encodeURIComponent(name)}/values`, params: { query } }),
  );
}

/** Suggests a label or a value from the label routes below `api`. */
export async function suggestInSelector(body: Token[], lookup: Lookup, api = API): Promise<Suggestion[]> {
  // Only equality matchers narrow the suggestions, because a selector of other matchers can be invalid.
  const matchers = splitTokens(body, ",")
    .map((matcher) => matcher.map(({ text }) => text).join(""))
    .filter((matcher) => /^\w+=".+"$/.test(matcher));
  const selector = matchers.length > 0 ? `{${matchers.join(", ")}}` : "";
  const [name, previous = ","] = [body.at(-2), body.at(-1)?.text];
  if (previous === ",") return suggestLabels(selector, lookup, api);
  return name?.kind === "name" && MATCH_OPERATOR.test(previous)
    ? suggestLabelValues(name.text, selector, lookup, api)
    : [];
}

async function suggestFields(query: string, lookup: Lookup): Promise<Suggestion[]> {
  type DetectedFields = { fields?: { label: string; parsers?: string[] | null }[] };
  const [labels, detected] = await Promise.all([
    suggestLabels("", lookup),
    query ? lookup<DetectedFields>({ path: `${API}/detected_fields`, params: { query } }) : undefined,
  ]);
  const fields = (detected?.fields ?? []).map(({ label, parsers }) => ({
    label,
    detail: `${parsers?.[0] ?? "metadata"} field`,
  }));
  return [...fields, ...labels];
}

async function suggestFieldValues(name: string, query: string, lookup: Lookup): Promise<Suggestion[]> {
  const path = `${API}/detected_field/${encodeURIComponent(name)}/values`;
  const detected = query ? await lookup<{ values?: string[] }>({ path, params: { query } }) : undefined;
  return detected?.values ? toValues(detected.values) : suggestLabelValues(name, "", lookup);
}
