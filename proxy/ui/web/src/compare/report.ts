// The response of `/api/v1/compare`, and the query conditions for its findings.

import { negateSpanCondition } from "../query/spanFilters";
import { tokenize } from "../query/tokens";

const LOGQL_NEGATIONS: Record<string, string> = { ">=": "<", "<": ">=", "=": "!=", " and ": " or " };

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
  /** A TraceQL condition or a LogQL label filter that selects the value. */
  condition: string;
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

/** Returns the conditions for a number, a boolean, a keyword or a range, and undefined for a string. */
export function typedConditions(
  language: CompareReport["language"],
  include: string,
): FindingConditions | undefined {
  const tokens = tokenize(language, include);
  if (tokens.at(-1)?.kind === "string") return undefined;
  const isRange = tokens.some(({ text }) => text === "<");
  if (language === "traceql") return { include, exclude: negateSpanCondition(include), isRange };
  // LogQL has no negation, and a numeric comparison drops the lines without the label.
  const outside = include.replace(/>=|<|=| and /g, (operator) => LOGQL_NEGATIONS[operator] ?? operator);
  return { include, exclude: `${outside} or ${tokens[0]?.text}=""`, isRange };
}
