// Adds conditions to TraceQL queries.

import { quote } from "../lib/escape";
import {
  applyEdits,
  insertAfter,
  replaceTokens,
  sourceText,
  splitTokens,
  stripParentheses,
  type TextEdit,
  type Token,
  tokenize,
  tokensInside,
  unquote,
} from "./tokens";
import { TRACEQL_ENUMS, TRACEQL_INTRINSICS, TRACEQL_METRIC_FUNCTIONS } from "./vocabulary";

const SCOPE = /^(?:parent\.(?:span\.|resource\.)?|(?:span|resource|event|link|instrumentation)?\.)/;

export interface SpanFilter {
  /** An intrinsic, or an attribute with its scope, such as `span.http.route`. The name may be quoted. */
  attribute: string;
  value: string | number | boolean;
  isExcluded: boolean;
}

/** Returns an attribute in TraceQL syntax, with quotes if its name needs them. */
export function formatAttribute(attribute: string): string {
  if (TRACEQL_INTRINSICS.includes(attribute)) return attribute;
  const scope = SCOPE.exec(attribute)?.[0] ?? "";
  const name = attribute.slice(scope.length);
  const isValid = /^[a-zA-Z_][\w.-]*$|^"(?:[^"\\]|\\["\\nrt])+"$/.test(name);
  return `${scope || "."}${isValid ? name : quote(name)}`;
}

function formatValue({ attribute, value }: SpanFilter): string {
  if (typeof value === "boolean") return String(value);
  // Digits alone are an integer, which must fit into 64 bits.
  if (typeof value === "number" && Number.isFinite(value))
    return Math.abs(value) < 2 ** 63 ? String(value) : value.toExponential();
  const text = String(value);
  const isKeyword = TRACEQL_ENUMS.get(attribute.replace(/^span:/, ""))?.includes(text);
  const isDuration = /^(span:|trace:?)?duration$/i.test(attribute) && /^(\d+(\.\d+)?[a-zµ]+)+$/.test(text);
  return isKeyword || isDuration ? text : quote(text);
}

/** Restricts a query to the spans with, or without, a value. It replaces an identical or opposite filter. */
export function addSpanFilter(query: string, filter: SpanFilter): string {
  const condition = `${formatAttribute(filter.attribute)} = ${formatValue(filter)}`;
  return addSpanCondition(query, filter.isExcluded ? negateSpanCondition(condition) : condition);
}

/** Returns the condition for all other spans. Unlike `a != b`, `!(a = b)` also matches spans without `a`. */
export function negateSpanCondition(condition: string): string {
  return `!(${condition})`;
}

/** Restricts the spans that a query returns or aggregates to those that meet `condition`. */
export function addSpanCondition(query: string, condition: string): string {
  const text = tokenize("traceql", query).length > 0 ? query : `{} ${query}`.trim();
  return findConjuncts(tokenize("traceql", condition)).reduce((result, conjunct) => {
    const source = sourceText(condition, conjunct);
    const operand = hasDisjunction(conjunct) ? `(${source})` : source;
    const pipelines = findPipelines(tokenize("traceql", result));
    return applyEdits(
      result,
      pipelines.flatMap((pipeline) => editPipeline(pipeline, operand)),
    );
  }, text);
}

/** Returns whether the token at `index` is the `|` before a function such as `rate()`. */
export function isMetricStage(tokens: readonly Token[], index: number): boolean {
  return tokens[index]?.text === "|" && TRACEQL_METRIC_FUNCTIONS.includes(tokens[index + 1]?.text ?? "");
}

/** Returns the input of each metrics function, or else the whole query without its hints. */
function findPipelines(tokens: Token[]): Token[][] {
  const inputs = tokens.flatMap(({ depth }, end) => {
    if (!isMetricStage(tokens, end)) return [];
    const before = tokens.slice(0, end);
    return [before.slice(before.findLastIndex((token) => token.depth < depth) + 1)];
  });
  return inputs.length > 0 ? inputs : splitTokens(tokens, "with").slice(0, 1);
}

function editPipeline(pipeline: Token[], operand: string): TextEdit[] {
  const stages = splitTokens(pipeline, "|");
  const stage = stages.slice(0, 2).find(returnsLastSpanset);
  if (!stage) return [insertAfter(stages[0]?.at(-1), ` | { ${operand} }`)];
  const brace = stage.findLastIndex(({ text }) => text === "{");
  const body = tokensInside(stage, brace);
  if (body.every(({ text }) => text === "true")) return [replaceTokens(stage.slice(brace), `{ ${operand} }`)];
  if (hasDisjunction(body)) {
    const from = body[0]?.from ?? 0;
    return [{ from, to: from, insert: "(" }, insertAfter(body.at(-1), `) && ${operand}`)];
  }
  const key = conditionKey(tokenize("traceql", operand));
  const replaced = findConjuncts(body).filter((conjunct) => conditionKey(conjunct) === key);
  if (replaced.length === 0) return [insertAfter(body.at(-1), ` && ${operand}`)];
  return replaced.map((conjunct) => replaceTokens(conjunct, operand));
}

/** Returns whether all spans of a stage's result come from its last `{ … }`, as in `{ … } >> { … }`. */
export function returnsLastSpanset(stage: readonly Token[]): boolean {
  const outer = stage.filter(({ depth }) => depth === stage[0]?.depth);
  return outer.at(-1)?.text === "}" && !outer.some(({ text }) => text === "||" || text.startsWith("&"));
}

function hasDisjunction(expression: readonly Token[]): boolean {
  return splitTokens(expression, "||").length > 1;
}

/** `&&` does not bind tighter than `||`, so an expression with both stays in one piece. */
export function findConjuncts(expression: Token[]): Token[][] {
  return hasDisjunction(expression) ? [expression] : splitTokens(expression, "&&");
}

/** Returns a key that is the same for identical conditions, and for `a = b`, `a != b` and `!(a = b)`. */
function conditionKey(condition: readonly Token[]): string {
  const positive = condition[0]?.text === "!" ? stripParentheses(condition.slice(1)) : condition;
  const texts = positive.map(({ kind, text }) => (kind === "string" ? quote(unquote(text)) : text));
  if (texts[1] === "!=") texts[1] = "=";
  return texts.join(" ");
}
