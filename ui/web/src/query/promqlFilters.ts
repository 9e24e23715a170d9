// Reads and edits the label matchers of all selectors in a PromQL query.

import { escapeRegex, quote, quoteLabelName } from "../lib/escape";
import { type LabelMatcher, locateSelectors } from "./promql";
import { applyEdits, replaceTokens } from "./tokens";

/** A regular expression that only lists literal values. */
const VALUE_LIST = /^(?:[^\\^$.*+?()[\]{}]|\\\W)*$/;

/** The values that a label must have or, with `isExcluded`, must not have. */
export interface LabelFilter {
  label: string;
  isExcluded: boolean;
  values: readonly string[];
}

/** Returns the distinct matchers, except those for metric names. */
export function findMatchers(query: string): LabelMatcher[] {
  const matchers = locateSelectors(query).flatMap((selector) => selector.matchers);
  const distinct = new Map(matchers.map((matcher) => [matcher.text, matcher]));
  return [...distinct.values()].filter(({ label }) => label !== "__name__");
}

/** Removes the matchers that `isRemoved` selects, and adds the matcher `added` to every selector. */
export function replaceMatchers(
  query: string,
  isRemoved: (matcher: LabelMatcher) => boolean,
  added?: string,
): string {
  const edits = locateSelectors(query).flatMap(({ tokens, name, matchers }) => {
    const kept = matchers.filter((matcher) => !isRemoved(matcher)).map(({ text }) => text);
    if (!added && kept.length === matchers.length) return [];

    const list = [...kept, ...(added ? [added] : [])].join(", ");
    return replaceTokens(tokens, name && !list ? name : `${name}{${list}}`);
  });
  return applyEdits(query, edits);
}

function belongsTo({ label, isExcluded }: Omit<LabelFilter, "values">, matcher: LabelMatcher): boolean {
  return matcher.label === label && matcher.operator.startsWith("!") === isExcluded;
}

/** Returns the values that the query lists for a label. Other regular expressions list none. */
export function findFilterValues(query: string, filter: Omit<LabelFilter, "values">): string[] {
  const values = findMatchers(query)
    .filter((matcher) => belongsTo(filter, matcher))
    .flatMap(({ operator, value }) => {
      if (!operator.endsWith("~")) return [value];

      const alternatives = VALUE_LIST.test(value) ? (value.match(/(?:\\.|[^|])+/gs) ?? []) : [];
      return alternatives.map((text) => text.replace(/\\(.)/gs, "$1"));
    });
  return [...new Set(values)];
}

/** Replaces the query's filter for a label. A filter without values is removed. */
export function setLabelFilter(query: string, filter: LabelFilter): string {
  const { label, isExcluded, values } = filter;
  const [first, second] = values;
  const condition =
    second === undefined
      ? `${isExcluded ? "!=" : "="}${quote(first ?? "")}`
      : `${isExcluded ? "!~" : "=~"}${quote(values.map(escapeRegex).join("|"))}`;

  const added = first === undefined ? undefined : quoteLabelName(label) + condition;
  return replaceMatchers(query, (matcher) => belongsTo(filter, matcher), added);
}
