// What the completion of each language receives and returns.

import type { ApiRequest } from "../../api/client";
import type { EditorLanguage } from "../../api/series";
import { type Token, tokenizeWithComments } from "../../query/tokens";

/** The maximum number of label or attribute values to request. */
export const MAX_VALUES = 1000;

/** Returns a cached response for the selected tenant and time range, or undefined if the request fails. */
export type Lookup = <T>(request: ApiRequest) => Promise<T | undefined>;

export interface Suggestion {
  label: string;
  /** The text that replaces the current word. The default is the label. */
  insert?: string;
  detail?: string;
}

export interface Cursor {
  query: string;
  /** The name, string or comment that is being typed. */
  word: Token | undefined;
  /** The tokens before the word. */
  before: Token[];
  /** The indexes in `before` of the brackets that are still open, outermost first. */
  brackets: number[];
}

export function readCursor(language: EditorLanguage, query: string, position: number): Cursor {
  const tokens = tokenizeWithComments(language, query).filter(({ from }) => from < position);
  const last = tokens.at(-1);
  const isAfterString = last?.kind === "string" && last.to === position && isClosedString(last);
  const word =
    last && last.kind !== "symbol" && last.to >= position && !isAfterString ? tokens.pop() : undefined;
  const before = tokens.filter(({ kind }) => kind !== "comment");
  const brackets: number[] = [];
  for (const [index, { text, depth }] of before.entries()) {
    brackets.length = depth;
    if (/^[({[]$/.test(text)) brackets.push(index);
  }
  return { query, word, before, brackets };
}

export function isClosedString({ text }: Token): boolean {
  return /^("([^"\\]|\\.)*"|`.*`)$/s.test(text);
}

export function toSuggestions(labels: readonly string[], detail?: string): Suggestion[] {
  return labels.map((label) => ({ label, detail }));
}

export function suggestFunctions(names: readonly string[]): Suggestion[] {
  return names.map((label) => ({ label, insert: `${label}()`, detail: "function" }));
}
