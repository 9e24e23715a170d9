// Interprets the text in the command palette.

import type { RangeQueryLanguage } from "../api/series";
import { splitTokens, tokenize, tokensInside } from "../query/tokens";
import { TRACEQL_INTRINSICS } from "../query/vocabulary";

/** Returns the first `limit` items whose name contains every word of `text`. Earlier and shorter matches come first. */
export function findMatches<T>(
  items: readonly T[],
  getName: (item: T) => string,
  text: string,
  limit: number,
): T[] {
  if (!text) return items.slice(0, limit);
  const words = text.toLowerCase().split(/\s+/);
  const position = (name: string): number => name.indexOf(words[0] ?? "");
  return items
    .map((item) => ({ item, name: getName(item).toLowerCase() }))
    .filter(({ name }) => words.every((word) => name.includes(word)))
    .sort((a, b) => position(a.name) - position(b.name) || a.name.length - b.name.length)
    .slice(0, limit)
    .map(({ item }) => item);
}

/** Returns `name=value` without spaces around the sign and without quotes around the value. */
export function parseId(text: string): string | undefined {
  const match = /^([\w.-]+)\s*=\s*(?:"([^"]+)"|([^\s"=~]\S*))$/.exec(text);
  return match ? `${match[1]}=${match[2] ?? match[3]}` : undefined;
}

/** Returns the languages in which the text could be a query. */
export function detectLanguages(text: string): RangeQueryLanguage[] {
  const tokens = tokenize("traceql", text);
  const brace = tokens.findIndex((token) => token.text === "{");
  if (brace < 0) return /^[a-zA-Z_:][\w:]*$|[([]|\s([*/+<>-]|==)\s/.test(text) ? ["promql"] : [];
  const conditions = splitTokens(tokensInside(tokens, brace), ",");
  const isSelector = conditions.every(
    ([name, , value, extra]) => name?.kind !== "attribute" && !extra && (value ?? name)?.kind === "string",
  );
  const hasPipeline = tokens.some(
    (token, index) =>
      token.text === "|" ||
      (/^![=~>]$/.test(token.text) &&
        tokens[index - 1]?.text === "}" &&
        tokens[index + 1]?.kind === "string"),
  );
  const hasMetricName =
    tokens[brace - 1]?.kind === "name" || conditions.some((condition) => condition.length === 1);
  const isSpanFilter =
    !isSelector || conditions.every(([name]) => TRACEQL_INTRINSICS.includes(name?.text ?? ""));
  const fits: Record<RangeQueryLanguage, boolean> = {
    logql: isSelector && conditions.length > 0 && !hasMetricName,
    promql: isSelector && conditions.length > 0 && !hasPipeline,
    traceql: isSpanFilter && tokens.slice(0, brace).every((token) => token.text === "("),
  };
  return (["logql", "promql", "traceql"] as const).filter((language) => fits[language]);
}
