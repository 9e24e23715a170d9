// The response of `/api/v1/compare`, and the query conditions for its findings.

import { negateSpanCondition } from "../query/spanFilters";
import { sourceText, tokenize } from "../query/tokens";

/** The selection or the baseline. Times are Unix seconds. */
export interface ComparedPopulation {
  query: string;
  total: number;
  start: number;
  end: number;
}

export interface AttributeValue {
  attribute: string;
  value: string;
}

export interface CompareFinding extends AttributeValue {
  together_with: AttributeValue[];
  selection_count: number;
  baseline_count: number;
  /** The selection's query, followed by the condition for the value. */
  query: string;
}

export interface CompareReport {
  language: "traceql" | "logql";
  selection: ComparedPopulation;
  baseline: ComparedPopulation;
  ignored_attributes: string[];
  findings: CompareFinding[];
}

/** The conditions that include and exclude the value of a finding. */
export interface FindingConditions {
  include: string;
  exclude: string;
  isRange: boolean;
}

/**
 * Returns the conditions for a number, a boolean, a keyword or a range, and undefined for a string. The finding's
 * `value` is always text, so only the end of its query shows the type.
 */
export function typedConditions(
  language: CompareReport["language"],
  { query, value }: Pick<CompareFinding, "query" | "value">,
): FindingConditions | undefined {
  const tokens = tokenize(language, query).filter(({ text }) => text !== "}");
  if (tokens.at(-1)?.kind === "string") return undefined;
  const operator = tokens.findLastIndex(({ text }) => text === "=" || text === "<");
  const attribute = tokens[operator - 1]?.text;
  const literal = sourceText(query, tokens.slice(operator + 1));
  const [, lower, upper] = /^\[(.+), (.+)\)$/.exec(value) ?? [];
  const isRange = lower !== undefined;
  const and = language === "traceql" ? "&&" : "and";
  const include = isRange
    ? `${attribute} >= ${lower} ${and} ${attribute} < ${upper}`
    : `${attribute} = ${literal}`;
  if (language === "traceql") return { include, exclude: negateSpanCondition(include), isRange };
  // LogQL has no negation, and a numeric comparison drops the lines without the label.
  const outside = isRange
    ? `${attribute} < ${lower} or ${attribute} >= ${upper}`
    : `${attribute} != ${literal}`;
  return { include, exclude: `${outside} or ${attribute} = ""`, isRange };
}
