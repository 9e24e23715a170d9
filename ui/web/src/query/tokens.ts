// A tokenizer for PromQL, LogQL, TraceQL, SQL and profile queries that accepts any text. The upstream grammars reject
// Tricord's extensions, and editing, highlighting and completion need only tokens and their nesting.

import type { EditorLanguage } from "../api/series";

const TOKEN_KINDS = ["comment", "string", "number", "attribute", "name", "symbol"] as const;

export type TokenKind = (typeof TOKEN_KINDS)[number];

export interface Token {
  kind: TokenKind;
  text: string;
  from: number;
  to: number;
  /** The number of brackets around the token. A bracket has the depth of the text outside it. */
  depth: number;
}

/** Replaces the text between two offsets. */
export interface TextEdit {
  from: number;
  to: number;
  insert: string;
}

const QUOTED = /"(?:[^"\\]|\\.)*"?/.source;
const STRING = `${QUOTED}|\`[^\`]*\`?`;
const NUMBER = /\.?\d(?:[eE][+-]\d|[\wµ.])*/.source;

const PATTERNS: Record<EditorLanguage, RegExp> = {
  promql: compile({
    comment: "#[^\\n]*",
    string: `${STRING}|${QUOTED.replaceAll('"', "'")}`,
    name: "[a-zA-Z_][\\w:]*",
    symbol: "[=!][=~]|[<>]=",
  }),
  logql: compile({
    comment: "(?:#|//)[^\\n]*|/\\*.*?(?:\\*/|$)",
    string: STRING,
    name: "[\\p{L}_][\\p{L}\\p{N}_]*",
    symbol: "--[a-z-]+|[|!][=~>]|=[=~]|[<>]=",
  }),
  traceql: compile({
    comment: "//[^\\n]*",
    string: STRING,
    attribute: `(?:parent|span|resource|event|link|instrumentation)?\\.(?:${QUOTED}|[^\\s{}()=~!<>&|^,"])*`,
    name: "[a-zA-Z_][\\w:]*",
    symbol: "&&|\\|\\||[!<>]=|=~|[&!]?(?:>>?|<<?|~)",
  }),
  pyroscope: compile({
    string: `${STRING}|${QUOTED.replaceAll('"', "'")}`,
    name: "[a-zA-Z_][^\\s{}\"'`,=!]*",
    symbol: "[=!][=~]",
  }),
  sql: compile({
    comment: "--[^\\n]*|/\\*.*?(?:\\*/|$)",
    string: "[eE]'(?:[^'\\\\]|\\\\.|'')*'?|'(?:[^']|'')*'?|\\$\\$.*?(?:\\$\\$|$)",
    // A quoted identifier.
    attribute: '"(?:[^"]|"")*"?',
    name: "[\\p{L}_$][\\p{L}\\p{N}_$]*",
    symbol: "->>?|::|\\|\\||<>|[!<>]=",
  }),
};

function compile(sources: Partial<Record<TokenKind, string>>): RegExp {
  const all = { ...sources, number: NUMBER, symbol: `${sources.symbol}|\\S` };
  return new RegExp(TOKEN_KINDS.map((kind) => `(${all[kind] ?? "(?!)"})`).join("|"), "gsu");
}

/** Returns all tokens, including comments. */
export function tokenizeWithComments(language: EditorLanguage, query: string): Token[] {
  let depth = 0;
  return [...query.matchAll(PATTERNS[language])].map((match) => {
    const [text, from] = [match[0], match.index];
    const kind = TOKEN_KINDS.find((_, index) => match[index + 1] !== undefined) ?? "symbol";
    if (/^[)}\]]$/.test(text)) depth = Math.max(0, depth - 1);
    const token = { kind, text, from, to: from + text.length, depth };
    if (/^[({[]$/.test(text)) depth++;
    return token;
  });
}

export function tokenize(language: EditorLanguage, query: string): Token[] {
  return tokenizeWithComments(language, query).filter(({ kind }) => kind !== "comment");
}

/** Returns the tokens inside the bracket at `index`. */
export function tokensInside(tokens: readonly Token[], index: number): Token[] {
  const depth = tokens[index]?.depth ?? 0;
  const end = tokens.findIndex((token, position) => position > index && token.depth <= depth);
  return tokens.slice(index + 1, end < 0 ? undefined : end);
}

/** Splits tokens at each `separator` that is outside their brackets, and omits empty parts. */
export function splitTokens(tokens: readonly Token[], separator: string): Token[][] {
  const parts: Token[][] = [[]];
  for (const token of tokens) {
    if (token.text === separator && token.depth === tokens[0]?.depth) parts.push([]);
    else parts.at(-1)?.push(token);
  }
  return parts.filter((part) => part.length > 0);
}

/** Removes the parentheses that enclose all other tokens. */
export function stripParentheses(tokens: readonly Token[]): readonly Token[] {
  const inner = tokens.slice(1, -1);
  const isWrapped = tokens[0]?.text === "(" && inner.every(({ depth }) => depth > (tokens[0]?.depth ?? 0));
  return isWrapped ? stripParentheses(inner) : tokens;
}

/** Returns the part of `query` from the first to the last of `tokens`. */
export function sourceText(query: string, tokens: readonly Token[]): string {
  return query.slice(tokens[0]?.from ?? 0, tokens.at(-1)?.to ?? 0);
}

/** Returns the value of a string token. Escape sequences that JSON does not have stay as they are. */
export function unquote(literal: string): string {
  try {
    return JSON.parse(literal);
  } catch {
    return literal.slice(1, -1);
  }
}

export function replaceTokens(tokens: readonly Token[], insert: string): TextEdit {
  return { from: tokens[0]?.from ?? 0, to: tokens.at(-1)?.to ?? 0, insert };
}

export function insertAfter(token: Token | undefined, insert: string): TextEdit {
  return { from: token?.to ?? 0, to: token?.to ?? 0, insert };
}

/** Applies edits that do not overlap. Insertions at the same offset keep their order. */
export function applyEdits(text: string, edits: readonly TextEdit[]): string {
  return edits
    .toSorted((a, b) => a.from - b.from)
    .reduceRight((result, { from, to, insert }) => result.slice(0, from) + insert + result.slice(to), text);
}
