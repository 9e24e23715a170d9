// Turns plain words into a LogQL query.

import { escapeRegex, quote } from "../lib/escape";
import { ALL_STREAMS } from "./logFilters";

/** A leading selector or pipeline, a label matcher anywhere, or the only function that needs no selector. */
const LOGQL_SYNTAX = /^[\s(]*[{|]|\{\s*\w+\s*[=!]|\bvector\s*\(/;
const PHRASE_OR_WORD = /"([^"]+)"|\S+/g;

export function isPlainSearch(text: string): boolean {
  return !LOGQL_SYNTAX.test(text);
}

/** Returns LogQL unchanged. Other text selects the lines that contain all of its words and quoted phrases, in any case. */
export function toLogQuery(text: string): string {
  if (!isPlainSearch(text)) return text;

  const terms = [...text.matchAll(PHRASE_OR_WORD)].map(([word, phrase]) => phrase ?? word);
  const filters = terms.map((term) => `|~ ${quote(`(?i)${escapeRegex(term)}`)}`);
  return [ALL_STREAMS, ...filters].join(" ");
}
