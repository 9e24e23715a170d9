// Reads the selectors of a PromQL query, and derives other queries from it.

import { quoteLabelName, quoteMetricName } from "../lib/escape";
import type { Labels } from "../lib/format";
import { parseDuration, toDurationLiteral } from "../lib/time";
import {
  applyEdits,
  insertAfter,
  replaceTokens,
  sourceText,
  splitTokens,
  type Token,
  tokenize,
  tokensInside,
  unquote,
} from "./tokens";
import { LABEL_LIST_KEYWORD } from "./vocabulary";

const DEFAULT_WINDOW_MS = 300_000;
const OTHER_KEYWORDS = /^(and|or|unless|bool|offset|atan2|inf|nan)$/i;
const AGGREGATIONS = /^(sum|avg|min|max|count|group|stddev|stdvar)$/i;

export interface MetricSelector {
  /** The name of the metric, or an empty string. */
  name: string;
  /** The selector without its range. */
  text: string;
  /** The labels that it matches exactly. */
  labels: Labels;
  /** The length of its range, if it has one. */
  windowMs?: number;
}

export interface LabelMatcher {
  label: string;
  operator: string;
  value: string;
  /** The matcher as the query writes it. */
  text: string;
}

interface SelectorSyntax extends Pick<MetricSelector, "windowMs"> {
  tokens: Token[];
  /** The name before the braces, or an empty string. */
  name: string;
  matchers: LabelMatcher[];
}

/** Returns whether the token at `index` opens a list of labels or a range, which contain no selectors. */
function opensArguments(tokens: readonly Token[], index: number): boolean {
  const text = tokens[index]?.text;
  return text === "[" || (text === "(" && LABEL_LIST_KEYWORD.test(tokens[index - 1]?.text ?? ""));
}

function isMetricName({ kind, text }: Token, next = ""): boolean {
  const isKeyword = LABEL_LIST_KEYWORD.test(text) || OTHER_KEYWORDS.test(text);
  return kind === "name" && !isKeyword && !/^(\(|by|without)$/i.test(next);
}

function readMatcher(query: string, tokens: readonly Token[]): LabelMatcher {
  const [name, operator, value] = tokens;
  const label = name?.kind === "string" ? unquote(name.text) : (name?.text ?? "");
  const text = sourceText(query, tokens);

  // A string without an operator is a quoted metric name.
  if (!operator) return { label: "__name__", operator: "=", value: label, text };
  return { label, operator: value ? operator.text : "", value: unquote(value?.text ?? ""), text };
}

export function locateSelectors(query: string): SelectorSyntax[] {
  const tokens = tokenize("promql", query);
  const selectors: SelectorSyntax[] = [];
  let end = -1;
  tokens.forEach((token, index) => {
    if (index <= end) return;
    if (opensArguments(tokens, index)) end = index + tokensInside(tokens, index).length;
    const hasName = isMetricName(token, tokens[index + 1]?.text);
    if (!hasName && token.text !== "{") return;

    const brace = index + Number(hasName);
    const inside = tokens[brace]?.text === "{" ? tokensInside(tokens, brace) : undefined;
    end = inside ? brace + inside.length + 1 : index;
    selectors.push({
      tokens: tokens.slice(index, end + 1),
      name: hasName ? token.text : "",
      matchers: splitTokens(inside ?? [], ",").map((matcher) => readMatcher(query, matcher)),
      windowMs: tokens[end + 1]?.text === "[" ? parseDuration(tokens[end + 2]?.text ?? "") : undefined,
    });
  });
  return selectors;
}

export function findSelectors(query: string): MetricSelector[] {
  return locateSelectors(query).map(({ tokens, name, matchers, windowMs }) => {
    const exact = matchers
      .filter(({ operator }) => operator === "=")
      .map(({ label, value }) => [label, value]);
    const { __name__: quotedName = "", ...labels } = Object.fromEntries(exact);
    return { name: name || quotedName, text: sourceText(query, tokens), labels, windowMs };
  });
}

/** Returns the selector of a histogram that the query reads, as far as the query itself shows that. */
export function findHistogram(query: string): MetricSelector | undefined {
  const selectors = findSelectors(query);
  const isNative = /\bhistogram_\w+\s*\(/.test(query);
  // The buckets of a recording rule are usually rates already, and so cannot be counted.
  return selectors.find(({ name }) => name.endsWith("_bucket") || (isNative && !name.includes(":")));
}

/** Returns the observations per step and bucket. It works for classic and native histograms. */
export function bucketQuery({ text, windowMs = DEFAULT_WINDOW_MS }: MetricSelector, stepMs: number): string {
  return `sum by (le) (rate(${text}[${toDurationLiteral(Math.max(windowMs, stepMs))}])) * ${stepMs / 1000}`;
}

export function parenthesize(query: string): string {
  // A trailing comment would swallow the closing parenthesis.
  return query.includes("#") ? `(${query}\n)` : `(${query})`;
}

function toSubquery(query: string, lengthMs: number, stepMs: number): string {
  return `${parenthesize(query)}[${toDurationLiteral(lengthMs + stepMs)}:${toDurationLiteral(stepMs)}]`;
}

/** Returns an instant query for the number of series that a range query returns. */
export function seriesCountQuery(query: string, lengthMs: number, stepMs: number): string {
  return `count(last_over_time(${toSubquery(query, lengthMs, stepMs)}))`;
}

/** Returns the `limit` series that reach the highest or lowest values in the whole range, at every step. */
export function extremeSeriesQuery(
  query: string,
  lengthMs: number,
  stepMs: number,
  rank: "highest" | "lowest",
  limit: number,
): string {
  const values = `${toSubquery(query, lengthMs, stepMs)} @ end()`;
  return rank === "highest"
    ? `topk(${limit}, max_over_time(${values}))`
    : `bottomk(${limit}, min_over_time(${values}))`;
}

/** Returns a statistic of the hour around each time on the previous seven days. */
export function seasonalQuery(statistic: "median" | "mad", query: string): string {
  return `seasonal_${statistic}(${parenthesize(query)}[1h:5m] offset -30m, 1d, 7)`;
}

/** Groups all aggregations by `label` instead of their current labels. A query without one gets a sum. */
export function groupBy(query: string, label: string): string {
  const tokens = tokenize("promql", query);
  const name = quoteLabelName(label);
  const edits = tokens.flatMap((token, index) => {
    if (!AGGREGATIONS.test(token.text) || !/^(\(|by|without)$/i.test(tokens[index + 1]?.text ?? ""))
      return [];
    // The clause comes before or after the argument.
    const clause =
      tokens[index + 1]?.text === "(" ? index + tokensInside(tokens, index + 1).length + 3 : index + 1;
    const keyword = tokens[clause]?.text.toLowerCase();
    if (keyword !== "by" && keyword !== "without") return insertAfter(token, ` by (${name}) `);
    const labels = tokensInside(tokens, clause + 1);
    const hasLe = labels.some(({ text }) => text === "le");
    const keepsLe = keyword === "by" ? hasLe : !hasLe && query.includes("_bucket");
    return replaceTokens(
      tokens.slice(clause, clause + labels.length + 3),
      `by (${keepsLe ? "le, " : ""}${name})`,
    );
  });
  return edits.length > 0 ? applyEdits(query, edits) : `sum by (${name}) ${parenthesize(query)}`;
}

/** Returns a query that shows a metric in the way that suits its type. */
export function suggestQuery(name: string, type: string): string {
  const rate = (metric: string): string =>
    `rate(${quoteMetricName(metric)}[${toDurationLiteral(DEFAULT_WINDOW_MS)}])`;
  const isDistribution = type === "histogram" || type === "summary";
  if (isDistribution && name.endsWith("_sum"))
    return `sum(${rate(name)}) / sum(${rate(name.replace(/sum$/, "count"))})`;
  if (type === "counter" || (isDistribution && name.endsWith("_count"))) return rate(name);
  if (type !== "histogram") return quoteMetricName(name);
  return `histogram_quantile(0.95, sum${name.endsWith("_bucket") ? " by (le) " : ""}(${rate(name)}))`;
}
