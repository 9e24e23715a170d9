// Finds the position of a server's error message in a query.

import type { EditorLanguage } from "../api/series";
import { tokenize } from "../query/tokens";

export interface QueryError {
  message: string;
  /** The offsets of the text to underline. */
  from: number;
  to: number;
}

const POSITION_PATTERNS: Partial<Record<EditorLanguage, RegExp>> = {
  promql: /^(\d+):(\d+): parse error: /,
  logql: /^parse error at line (\d+), col (\d+): /,
  traceql: /^line (\d+), character (\d+): /,
  sql: /(?: at)? Line: (\d+), Column: (\d+)/,
};
const PREAMBLE = /^(invalid parameter "query"|invalid TraceQL query|parse error ): /;

/** Returns the offset of a column in a line. PromQL counts UTF-8 bytes, and the others count code points. */
function columnOffset(language: EditorLanguage, line: string, column: number): number {
  if (language !== "promql") return [...line].slice(0, column - 1).join("").length;
  return new TextEncoder().encodeInto(line, new Uint8Array(Math.max(0, column - 1))).read;
}

/** Locates a validation error. An error without a position covers the whole query, except in SQL. */
export function locateError(language: EditorLanguage, query: string, serverMessage: string): QueryError {
  const text = serverMessage.replace(PREAMBLE, "");
  const match = POSITION_PATTERNS[language]?.exec(text);
  if (!match) return { message: text, from: 0, to: language === "sql" ? 0 : query.length };
  const tokens = tokenize(language, query);
  let lineStart = 0;
  const offsets = query.split("\n").map((line) => {
    const offset = lineStart + columnOffset(language, line, Number(match[2]));
    lineStart += line.length + 1;
    return offset;
  });
  // LogQL reports line 0 for some tokens, so the first line with a token in that column is the best guess.
  const offset =
    offsets[Number(match[1]) - 1] ?? offsets.find((start) => tokens.some(({ from }) => from === start)) ?? 0;
  // An error at the end of the query marks the last token.
  const { from = 0, to = query.length } = tokens.find((token) => token.to > offset) ?? tokens.at(-1) ?? {};
  return { message: text.replace(match[0], ""), from, to };
}
