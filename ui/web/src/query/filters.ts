// Edits the visible query when the user clicks a value.

import type { RangeQueryLanguage } from "../api/series";
import { isMetricStage } from "./spanFilters";
import { tokenize } from "./tokens";

export { addLogFilter, type LogFilter } from "./logFilters";
export { addSpanCondition, addSpanFilter, type SpanFilter } from "./spanFilters";

/** Returns whether a query returns series instead of log lines or traces. */
export function isMetricQuery(language: RangeQueryLanguage, query: string): boolean {
  if (language === "promql") return true;
  const tokens = tokenize(language, query);
  if (language === "traceql") return tokens.some((_, index) => isMetricStage(tokens, index));
  const first = tokens.find(({ text }) => !["(", "+", "-"].includes(text));
  return first?.kind === "name" || first?.kind === "number";
}
