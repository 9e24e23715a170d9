// Derives the symptom chart from an alerting rule: its expression without the threshold, the series and the unit.

import type { Rule } from "../../api/alerts";
import type { RangeQueryLanguage, TimeSeries } from "../../api/series";
import {
  formatBytes,
  formatPercent,
  formatSeconds,
  type Labels,
  type ValueFormatter,
} from "../../lib/format";
import { parseDuration } from "../../lib/time";
import { sourceText, stripParentheses, type Token, tokenize } from "../../query/tokens";
import { inferUnit, unitFormatter } from "../../query/units";

const COMPARISON = /^([<>]=?|[=!]=)$/;
/** The template functions that reveal the unit of a rule's value. */
const TEMPLATE_FORMATS: readonly [string, ValueFormatter][] = [
  ["humanizePercentage", formatPercent],
  ["humanizeDuration", formatSeconds],
  ["humanize1024", formatBytes],
];

export interface Symptom {
  language: RangeQueryLanguage;
  query: string;
  threshold?: number;
  format: ValueFormatter;
}

function parseLiteral(text: string): number {
  const durationMs = parseDuration(text);
  return durationMs === undefined ? Number(text) : durationMs / 1000;
}

/** Returns the value of a literal, or of a product of literals such as `(14.4 * 0.001)`. */
function parseConstant(tokens: readonly Token[]): number | undefined {
  const source = stripParentheses(tokens).map(({ text }) => text);
  const product = source
    .join("")
    .split("*")
    .reduce((result, factor) => result * parseLiteral(factor), 1);
  return Number.isFinite(product) ? product : undefined;
}

function splitComparison(language: RangeQueryLanguage, all: readonly Token[]): [readonly Token[], number?] {
  const tokens = stripParentheses(all);
  const find = (pattern: RegExp): number =>
    tokens.findIndex(({ text, depth }) => depth === tokens[0]?.depth && pattern.test(text));
  if (find(/^(or|bool)$/i) >= 0) return [tokens];
  // The left side of these operators provides the value, and the right side only filters it.
  const filter = find(/^(and|unless)$/i);
  if (filter > 0) return splitComparison(language, tokens.slice(0, filter));
  // In TraceQL, `>` also means "child of", so only a comparison at the end counts.
  const index = language === "traceql" ? tokens.length - 2 : find(COMPARISON);
  if (!COMPARISON.test(tokens[index]?.text ?? "")) return [tokens];
  const [left, right] = [tokens.slice(0, index), tokens.slice(index + 1)];
  const leftConstant = parseConstant(left);
  return leftConstant === undefined ? [left, parseConstant(right)] : [right, leftConstant];
}

/** Removes the comparison, so that the query also has values while the alert is not firing. */
export function toSymptom(rule: Pick<Rule, "language" | "query" | "annotations">): Symptom {
  const { language = "promql", annotations = {} } = rule;
  const [tokens, threshold] = splitComparison(language, tokenize(language, rule.query));
  const query = sourceText(rule.query, tokens);
  const templates = Object.values(annotations).join("\n");
  const declared = TEMPLATE_FORMATS.find(([name]) => templates.includes(name))?.[1];
  return { language, query, threshold, format: declared ?? unitFormatter(inferUnit(language, query)) };
}

/** Returns the series that produced the alert. The rule's own labels replace those of a series. */
export function selectAlertSeries(series: readonly TimeSeries[], alert: Labels, rule: Rule): TimeSeries[] {
  const isIgnored = (name: string): boolean => name === "__name__" || Object.hasOwn(rule.labels, name);
  return series.filter(({ labels }) =>
    Object.entries(labels).every(([name, value]) => isIgnored(name) || alert[name] === value),
  );
}
