// Adds label filters to LogQL queries.

import { quote } from "../lib/escape";
import {
  applyEdits,
  insertAfter,
  replaceTokens,
  splitTokens,
  type TextEdit,
  type Token,
  tokenize,
  tokensInside,
  unquote,
} from "./tokens";
import { LOGQL_STAGES, OPERATOR_KEYWORDS } from "./vocabulary";

/** A matcher for all streams. A selector needs one matcher that rejects the empty value. */
export const ALL_STREAMS_MATCHER = 'service_name=~".+"';
export const ALL_STREAMS = `{${ALL_STREAMS_MATCHER}}`;
/** Removes the labels that a parser sets if a line has another format. */
export const DROP_ERRORS = "| drop __error__, __error_details__";
const STAGE_START = /^(\||[|!][=~>])$/;

export interface LogFilter {
  name: string;
  value: string;
  isExcluded: boolean;
  source: "stream" | "metadata" | "parsed";
  /** The parser that extracts a parsed field. It is added if the query lacks it. */
  parser?: "json" | "logfmt";
}

/** Adds a filter to every selector of a query. It replaces an identical or contradictory filter. */
export function addLogFilter(query: string, filter: LogFilter): string {
  const first = tokenize("logql", query)[0];
  const text = !first || STAGE_START.test(first.text) ? `{} ${query}`.trim() : query;
  const tokens = tokenize("logql", text);
  const name = toIdentifier(filter.name);
  const isInSelector = filter.source === "stream" && !isKeyword(name);
  const edits = tokens.flatMap((token, index) => {
    const body = token.text === "{" ? tokensInside(tokens, index) : undefined;
    if (!body) return [];
    const end = index + body.length + 1;
    return [
      ...editSelector(token, body, isInSelector ? { ...filter, name } : undefined),
      ...(isInSelector ? [] : editPipeline(findPipeline(tokens.slice(end)), { ...filter, name })),
    ];
  });
  return applyEdits(text, edits);
}

/** Replaces the same characters as the server does when it derives a label name from a field. */
export function toIdentifier(field: string): string {
  return field.replace(/[^\p{L}\p{N}_]/gu, "_").replace(/^(?=\p{N}|$)/u, "_");
}

/**
 * Returns the label that has a field's value after `addLogFilter`. LogQL cannot quote a label name, so a field that is
 * named like a keyword is filtered through a copy.
 */
export function filteredLabel(field: string): string {
  const name = toIdentifier(field);
  return isKeyword(name) ? `${name}_` : name;
}

/** Returns the stage that creates the `filteredLabel` of a field, or an empty string if the field needs no copy. */
export function copyStage(field: string): string {
  const name = toIdentifier(field);
  return isKeyword(name) ? `| label_format ${filteredLabel(name)}="{{.${name}}}"` : "";
}

function isKeyword(name: string): boolean {
  return [...LOGQL_STAGES, ...OPERATOR_KEYWORDS].includes(name.toLowerCase());
}

function formatMatcher({ name, value, isExcluded }: LogFilter): string {
  return `${name}${isExcluded ? "!=" : "="}${quote(value)}`;
}

/** Returns whether `filter` repeats or contradicts a matcher. */
function isReplacedBy([name, operator, value]: readonly Token[], filter: LogFilter): boolean {
  if (name?.text !== filter.name || value?.kind !== "string") return false;
  const isSameValue = unquote(value.text) === filter.value;
  return operator?.text === "=" ? isSameValue || !filter.isExcluded : operator?.text === "!=" && isSameValue;
}

export function rejectsEmptyValue(matcher: string): boolean {
  const [, operator = "", literal = ""] = tokenize("logql", matcher).map(({ text }) => text);
  const value = unquote(literal);
  try {
    // JavaScript has no flag groups such as `(?i)`.
    const pattern = operator.endsWith("~") && new RegExp(`^(?:${value.replace(/\(\?[a-zA-Z]+\)/g, "")})$`);
    return (pattern ? pattern.test("") : value === "") === operator.startsWith("!");
  } catch {
    return false;
  }
}

function editSelector(brace: Token, body: Token[], filter: LogFilter | undefined): TextEdit[] {
  if (!filter && body.length > 0) return [];
  const added = filter ? formatMatcher(filter) : ALL_STREAMS_MATCHER;
  const existing = splitTokens(body, ",").map((matcher) =>
    filter && isReplacedBy(matcher, filter) ? added : matcher.map(({ text }) => text).join(""),
  );
  const matchers = [...new Set([...existing, added])];
  if (!matchers.some(rejectsEmptyValue)) matchers.unshift(ALL_STREAMS_MATCHER);
  const insert = matchers.join(", ");
  return [body.length > 0 ? replaceTokens(body, insert) : insertAfter(brace, insert)];
}

/**
 * Takes the tokens from a selector's closing brace on. Returns the stages before `unwrap`, preceded by the token that
 * they follow.
 */
function findPipeline(tokens: Token[]): Token[] {
  const depth = tokens[0]?.depth ?? 0;
  const outside = tokens.findIndex((token) => token.depth < depth);
  const inside = tokens.slice(0, outside < 0 ? undefined : outside);
  // The stages can also follow the range, as in `rate({a="b"}[5m] | json)`.
  const firstStage = inside.findIndex(({ text }) => STAGE_START.test(text));
  const stages = inside.slice(Math.max(0, firstStage - 1));
  const end = stages.findIndex(
    ({ text }, index) => text === "[" || (text === "|" && stages[index + 1]?.text === "unwrap"),
  );
  return stages.slice(0, end < 0 ? undefined : end);
}

function editPipeline(pipeline: Token[], filter: LogFilter): TextEdit[] {
  const stages = splitTokens(pipeline, "|").slice(1);
  const edits: TextEdit[] = [];
  if (filter.source === "parsed" && filter.parser && !stages.some((stage) => extractsField(stage, filter))) {
    // A parser needs the line before `line_format` rewrites it.
    const rewrite = pipeline.findIndex(({ text }) => text === "line_format");
    edits.push(insertAfter(pipeline.at(rewrite < 0 ? -1 : rewrite - 2), ` | ${filter.parser}`));
  }
  const target = { ...filter, name: filteredLabel(filter.name) };
  if (target.name !== filter.name && !pipeline.some(({ text }) => text === target.name)) {
    edits.push(insertAfter(pipeline.at(-1), ` ${copyStage(filter.name)}`));
  }
  const replaced = stages.filter(
    (stage) => isReplacedBy(stage, target) && STAGE_START.test(stage[3]?.text ?? "|"),
  );
  const matcher = formatMatcher(target);
  if (replaced.length === 0) return [...edits, insertAfter(pipeline.at(-1), ` | ${matcher}`)];
  return [...edits, ...replaced.map((stage) => replaceTokens(stage.slice(0, 3), matcher))];
}

/** Returns whether a stage is the filter's parser, either for all fields or for a list with the filter's field. */
function extractsField([keyword, ...rest]: readonly Token[], { parser, name }: LogFilter): boolean {
  const parameters = rest.filter(({ text }) => !text.startsWith("--"));
  const extractsAll = parameters[0]?.kind !== "name";
  return keyword?.text === parser && (extractsAll || parameters.some(({ text }) => text === name));
}
