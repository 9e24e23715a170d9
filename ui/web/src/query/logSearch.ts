// Distinguishes searches from LogQL, and edits their text. `logSearchParser.ts` defines the syntax of a search, and
// `logSearchCompiler.ts` translates it to LogQL.

import { escapeRegex, quote } from "../lib/escape";
import { ALL_STREAMS, type LogFilter } from "./logFilters";

/** A leading selector or pipeline, a label matcher anywhere, or the only function that needs no selector. */
const LOGQL_SYNTAX = /^[\s(]*(\{(?!\s*")|\|)|\{\s*\w+\s*[=!]|\bvector\s*\(/;
const QUOTED = /"(?:[^"\\]|\\.)*"/gs;
/** A selector that is followed by something other than a stage, a range or a comment. */
const LEADING_SELECTOR = new RegExp(
  String.raw`^\s*\{\s*((?:\w+\s*[=!][=~]?\s*${QUOTED.source}\s*(?:,\s*)?)+)\}\s+(?![\s|!#[]|/[/*]|$)`,
);
const PHRASE_OR_WORD = /"([^"]+)"|\S+/g;

export function isPlainSearch(text: string): boolean {
  return LEADING_SELECTOR.test(text) || !LOGQL_SYNTAX.test(text.replace(QUOTED, '""'));
}

/** Separates the matchers of a leading stream selector, which is optional, from the terms of a search. */
export function splitSelector(search: string): { matchers: string | undefined; terms: string } {
  const [selector = "", matchers] = LEADING_SELECTOR.exec(search) ?? [];
  return { matchers: matchers?.trim(), terms: search.slice(selector.length) };
}

/** Appends the term for a filter. A space binds loosest, so the term restricts the whole search. */
export function addSearchFilter(search: string, filter: Omit<LogFilter, "source">): string {
  const { name, value, isExcluded } = filter;
  // Without quotes, `level` would mean the detected level.
  const isPlain = /^[\w.-]+$/.test(value) && name !== "level";
  const literal = isPlain ? value : `"${value.replace(/["\\]/g, "\\$&")}"`;
  const term = `${isExcluded ? "-" : ""}${name}:${literal}`;

  return search === term ? search : `${search} ${term}`.trim();
}

/**
 * Returns the LogQL for the URL parameter `q`. In links that predate the search syntax, `q` can also have words and
 * phrases, all of which are literal.
 */
export function toLogQuery(text: string): string {
  if (LOGQL_SYNTAX.test(text)) return text;

  const terms = [...text.matchAll(PHRASE_OR_WORD)].map(([word, phrase]) => phrase ?? word);
  const filters = terms.map((term) => `|~ ${quote(`(?i)${escapeRegex(term)}`)}`);
  return [ALL_STREAMS, ...filters].join(" ");
}
