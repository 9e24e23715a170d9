// Converts between an alerting rule and the fields of its form, and finds when a rule would have fired.

import type { RangeQueryLanguage, SeriesPoint } from "../../api/series";
import type { Labels } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { parenthesize } from "../../query/promql";
import { tokenize } from "../../query/tokens";

export const COMPARISONS = [">", ">=", "<", "<=", "==", "!="] as const;
const SET_OPERATOR = /^(and|or|unless)$/i;

/** A rule as the ruler API returns it. Fields that the form does not show must be sent back. */
export interface RuleDefinition {
  alert?: string;
  expr: string;
  language?: RangeQueryLanguage;
  for?: string;
  keep_firing_for?: string;
  labels?: Labels;
  annotations?: Labels;
}

export interface RuleFields {
  name: string;
  query: string;
  /** An empty string if every series of the query is an alert. */
  comparison: (typeof COMPARISONS)[number] | "";
  threshold: string;
  duration: string;
  severity: string;
  summary: string;
}

/** Returns whether a query has an operator that binds less tightly than an appended comparison. */
function hasSetOperator(language: RangeQueryLanguage, query: string): boolean {
  return tokenize(language, query).some(({ text, depth }) => depth === 0 && SET_OPERATOR.test(text));
}

export function toRuleFields(rule: RuleDefinition, language: RangeQueryLanguage): RuleFields {
  const expr = rule.expr.trim();
  const [, query = "", operator, threshold = ""] = /^(.*?)\s*([<>]=?|[=!]=)\s*(-?[\d.]+)$/s.exec(expr) ?? [];
  const comparison = COMPARISONS.find((other) => other === operator);
  // With a comment, the comparison could be part of it.
  const isSeparable = comparison && !hasSetOperator(language, query) && !expr.includes("#");
  return {
    name: rule.alert ?? "",
    ...(isSeparable ? { query, comparison, threshold } : { query: expr, comparison: "", threshold: "" }),
    duration: rule.for ?? "",
    severity: rule.labels?.severity ?? "",
    summary: rule.annotations?.summary ?? "",
  };
}

export function toExpression(
  { query, comparison, threshold }: RuleFields,
  language: RangeQueryLanguage,
): string {
  if (!comparison) return query.trim();

  const needsParentheses = hasSetOperator(language, query) || query.includes("#");
  return `${needsParentheses ? parenthesize(query.trim()) : query.trim()} ${comparison} ${threshold.trim()}`;
}

function withEntry(map: Labels | undefined, name: string, value: string): Labels {
  const { [name]: _previous, ...others } = map ?? {};
  return value ? { ...others, [name]: value } : others;
}

/** Returns the description that puts the value and the threshold into notifications. */
function generateDescription({ comparison, threshold }: RuleFields): string {
  const condition = comparison && ` (threshold: ${comparison} ${threshold.trim()})`;
  return `The value is {{ $value | printf "%.6g" }}${condition}.`;
}

export function applyRuleFields(
  rule: RuleDefinition,
  fields: RuleFields,
  language: RangeQueryLanguage,
): RuleDefinition {
  const written = rule.annotations?.description ?? "";
  const isGenerated = !rule.alert || written === generateDescription(toRuleFields(rule, language));
  const description = isGenerated ? generateDescription(fields) : written;

  return {
    ...rule,
    alert: fields.name.trim(),
    expr: toExpression(fields, language),
    // Some expressions are valid in both PromQL and LogQL.
    language,
    for: fields.duration.trim() || undefined,
    labels: withEntry(rule.labels, "severity", fields.severity.trim()),
    annotations: withEntry(
      withEntry(rule.annotations, "summary", fields.summary),
      "description",
      description,
    ),
  };
}

/** Adds, replaces or removes a rule. It fails if `before` is no longer in the list, because another user has changed it. */
export function replaceRule(
  rules: readonly RuleDefinition[],
  before: RuleDefinition | undefined,
  after: RuleDefinition | undefined,
): RuleDefinition[] {
  const index = before
    ? rules.findIndex((rule) => JSON.stringify(rule) === JSON.stringify(before))
    : rules.length;
  if (index < 0)
    throw new Error("this rule was changed or deleted in the meantime; close the dialog and try again");
  if (!before && rules.some(({ alert }) => alert === after?.alert))
    throw new Error(`an alert named ${after?.alert} exists; choose another name`);

  return [...rules.slice(0, index), ...(after ? [after] : []), ...rules.slice(index + 1)];
}

export interface AlertTiming {
  stepMs: number;
  forMs: number;
  keepFiringMs: number;
}

/** Returns the periods in which an alert fires. `points` are the evaluations at which its expression returns the series. */
export function findFiringPeriods(
  points: readonly SeriesPoint[],
  { stepMs, forMs, keepFiringMs }: AlertTiming,
): TimeRange[] {
  const periods: TimeRange[] = [];
  let activeSinceMs = 0;
  let previousMs = Number.NEGATIVE_INFINITY;
  for (const [timeMs] of points) {
    if (timeMs - previousMs > stepMs) activeSinceMs = timeMs;
    previousMs = timeMs;

    const last = periods.at(-1);
    const endMs = timeMs + stepMs + keepFiringMs;
    if (last && timeMs <= last.endMs) last.endMs = endMs;
    else if (timeMs - activeSinceMs >= forMs) periods.push({ startMs: timeMs, endMs });
  }
  return periods;
}
