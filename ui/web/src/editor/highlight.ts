// Assigns a style to each token of a query.

import type { EditorLanguage } from "../api/series";
import { type Token, tokenizeWithComments } from "../query/tokens";
import {
  LABEL_LIST_KEYWORD,
  LOGQL_STAGES,
  OPERATOR_KEYWORDS,
  SQL_KEYWORDS,
  TRACEQL_INTRINSICS,
} from "../query/vocabulary";

export interface StyledRange {
  from: number;
  to: number;
  style: "comment" | "string" | "number" | "symbol" | "label" | "keyword" | "function" | "metric";
}

export function highlight(language: EditorLanguage, query: string): StyledRange[] {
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
  language: EditorLanguage,
  { text }: Token,
  next?: Token,
  isLabel?: boolean,
): StyledRange["style"] {
  if (language === "sql") {
    if (SQL_KEYWORDS.includes(text.toUpperCase())) return "keyword";
    if (text.startsWith("$")) return "label";
    return next?.text === "(" ? "function" : "metric";
  }
  if (language === "traceql") {
    if (TRACEQL_INTRINSICS.includes(text)) return "label";
    return next?.text === "(" && text !== "by" && text !== "with" ? "function" : "keyword";
  }
  if (isLabel) return "label";
  if (language === "pyroscope") return "metric";
  if (OPERATOR_KEYWORDS.includes(text) || (language === "logql" && LOGQL_STAGES.includes(text)))
    return "keyword";
  if (/^(\(|by|without)$/.test(next?.text ?? "")) return "function";
  return language === "promql" ? "metric" : "label";
}
