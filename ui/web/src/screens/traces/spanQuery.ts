// Reads and replaces the conditions of a TraceQL span query, and derives the screen's other queries from it.

import { quote } from "../../lib/escape";
import { addSpanCondition } from "../../query/filters";
import { findConjuncts, returnsLastSpanset } from "../../query/spanFilters";
import {
  applyEdits,
  replaceTokens,
  sourceText,
  splitTokens,
  type Token,
  tokenize,
  tokensInside,
} from "../../query/tokens";

export const ERROR_CONDITION = "status = error";

/** The conditions that the quick filters control. Each pattern captures the value. */
const FILTER_PATTERNS = {
  service: /^(?:resource)?\.service\.name = (["`].*)$/s,
  operation: /^(?:span:)?name = (["`].*)$/s,
  errors: /^(?:span:)?status = (error)$/,
  minDuration: /^(?:span:)?duration >=? (\d\S*)$/,
};

export type QuickFilter = keyof typeof FILTER_PATTERNS;

/** A `{ … }` and the operands of its `&&`. */
interface SpanFilterTokens {
  tokens: Token[];
  conditions: Token[][];
}

/** Returns the query that matches all spans of an environment, or of all environments. */
export function defaultQuery(environment: string): string {
  const conditions = ["deployment.environment.name", "deployment.environment"].map(
    (name) => `resource.${name} = ${quote(environment)}`,
  );
  return environment ? `{ ${conditions.join(" || ")} }` : "{}";
}

function splitHints(query: string): { pipeline: Token[]; hints: Token[] } {
  const [pipeline = [], hints = []] = splitTokens(tokenize("traceql", query), "with");
  return { pipeline, hints: tokensInside(hints, 0) };
}

/** Returns the filters that every span of the result passes, such as the second one of `{ … } >> { … }`. */
function findResultFilters(query: string): SpanFilterTokens[] {
  return splitTokens(splitHints(query).pipeline, "|").flatMap((stage) => {
    if (!returnsLastSpanset(stage)) return [];
    const brace = stage.findLastIndex(({ text }) => text === "{");
    return { tokens: stage.slice(brace), conditions: findConjuncts(tokensInside(stage, brace)) };
  });
}

function matchFilter(filter: QuickFilter, condition: readonly Token[]): string | undefined {
  if (condition.length !== 3) return undefined;
  return FILTER_PATTERNS[filter].exec(condition.map(({ text }) => text).join(" "))?.[1];
}

/** Returns the literal that a quick filter has in the query, or an empty string. */
export function readQuickFilter(query: string, filter: QuickFilter): string {
  const conditions = findResultFilters(query).flatMap(({ conditions }) => conditions);
  return conditions.map((condition) => matchFilter(filter, condition)).find(Boolean) ?? "";
}

/** Removes the condition of a quick filter, and adds `condition` if it is not empty. */
export function setQuickFilter(query: string, filter: QuickFilter, condition = ""): string {
  const edits = findResultFilters(query).flatMap(({ tokens, conditions }) => {
    const kept = conditions.filter((other) => !matchFilter(filter, other));
    const body = kept.map((other) => sourceText(query, other)).join(" && ");
    return kept.length < conditions.length ? replaceTokens(tokens, body ? `{ ${body} }` : "{}") : [];
  });
  const rest = applyEdits(query, edits);
  return condition ? addSpanCondition(rest, condition) : rest;
}

/**
 * Appends a stage to the pipeline, before the hints. An unfinished query stays unchanged, so that the server's error
 * describes the text that the user sees.
 */
export function appendStage(query: string, stage: string, hint = ""): string {
  const { pipeline, hints } = splitHints(query);
  const last = pipeline.at(-1);
  if (last && (last.depth > 0 || (last.kind === "symbol" && !/[)}]/.test(last.text)))) return query;
  const allHints = [sourceText(query, hints), hint].filter(Boolean).join(", ");
  return `${last ? query.slice(0, last.to) : "{}"} | ${stage}${allHints && ` with(${allHints})`}`;
}

function isOneFilter(query: string): boolean {
  return findResultFilters(query)[0]?.tokens.length === splitHints(query).pipeline.length;
}

/** Narrows the result of a query. Unlike `addSpanCondition`, it leaves the input of aggregates unchanged. */
export function selectSpans(query: string, condition: string): string {
  return isOneFilter(query) ? addSpanCondition(query, condition) : appendStage(query, `{ ${condition} }`);
}

/**
 * Returns the queries that compare the spans that meet `condition` with the query's other spans. The baseline must be
 * one span filter, so it omits structural operators and aggregates.
 */
export function comparisonQueries(query: string, condition: string): { selection: string; baseline: string } {
  return {
    // The server applies the baseline's filter to the selection too.
    selection: selectSpans(isOneFilter(query) ? "{}" : query, condition),
    baseline: findResultFilters(query)
      .flatMap(({ conditions }) => conditions)
      .reduce((result, other) => addSpanCondition(result, sourceText(query, other)), "{}"),
  };
}
