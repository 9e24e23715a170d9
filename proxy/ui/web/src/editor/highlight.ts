// Assigns a style to each token of a query.

import type { QueryLanguage } from "../api/series";
import { type Token, tokenizeWithComments } from "../query/tokens";
import { LABEL_LIST_KEYWORD, LOGQL_STAGES, OPERATOR_KEYWORDS, TRACEQL_INTRINSICS } from "../query/vocabulary";

export interface StyledRange {
  from: number;
  to: number;
  style: "comment" | "string" | "number" | "symbol" | "label" | "keyword" | "function" | "metric";
}

export function highlight(language: QueryLanguage, query: string): StyledRange[] {
  const tokens = tokenizeWithComments(language, query);
  /** For each depth, whether the open bracket holds matchers or a list of labels. */
  const holdsLabels: boolean[] = [];
  return tokens.map((token, index) => {
    const { kind, text, from, to, depth } = token;
    holdsLabels[depth + 1] = text === "{" || LABEL_LIST_KEYWORD.test(tokens[index - 1]?.text ?? "");
    if (kind !== "name") return { from, to, style: kind === "attribute" ? "label" : kind };
    return { from, to, style: styleName(language, token, tokens[index + 1], holdsLabels[depth]) };
  });
}

function styleName(
  language: QueryLanguage,
  { text }: Token,
  next?: Token,
  isLabel?: boolean,
): StyledRange["style"] {
  if (language === "traceql") {
    if (TRACEQL_INTRINSICS.includes(text)) return "label";
    return next?.text === "(" && text !== "by" && text !== "with" ? "function" : "keyword";
  }
  if (isLabel) return "label";
  if (OPERATOR_KEYWORDS.includes(text) || (language === "logql" && LOGQL_STAGES.includes(text)))
    return "keyword";
  if (/^(\(|by|without)$/.test(next?.text ?? "")) return "function";
  return language === "promql" ? "metric" : "label";
}
