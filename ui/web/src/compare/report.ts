// The query conditions for the findings of `/api/v1/compare`.

import type { QueryLanguage } from "../api/generated";
import { negateSpanCondition } from "../query/spanFilters";
import { tokenize } from "../query/tokens";

export const COMPARE_PATH = "/api/v1/compare";
/** The server reports a value only if the selection contains it this often. */
export const MIN_SELECTION_COUNT = 5;

const LOGQL_NEGATIONS: Record<string, string> = { ">=": "<", "<": ">=", "=": "!=", " and ": " or " };

/** The conditions that include and exclude the value of a finding. */
export interface FindingConditions {
  include: string;
  exclude: string;
  isRange: boolean;
}

/** Returns the conditions for a number, a boolean, a keyword or a range, and undefined for a string. */
export function typedConditions(language: QueryLanguage, include: string): FindingConditions | undefined {
  const tokens = tokenize(language, include);
  if (tokens.at(-1)?.kind === "string") return undefined;
  const isRange = tokens.some(({ text }) => text === "<");
  if (language === "traceql") return { include, exclude: negateSpanCondition(include), isRange };
  // LogQL has no negation, and a numeric comparison drops the lines without the label.
  const outside = include.replace(/>=|<|=| and /g, (operator) => LOGQL_NEGATIONS[operator] ?? operator);
  return { include, exclude: `${outside} or ${tokens[0]?.text}=""`, isRange };
}
