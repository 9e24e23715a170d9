// Derives the LogQL queries of the panels from the visible query.

import type { LineParser, LogField, LogRecord } from "../../api/logs";
import { quote } from "../../lib/escape";
import { toDurationLiteral } from "../../lib/time";
import { addLogFilter } from "../../query/filters";
import { DROP_ERRORS, filteredLabel } from "../../query/logFilters";
import { tokenize } from "../../query/tokens";

export const LEVEL_FIELD = "detected_level";
export const SERVICE_FIELD = "service_name";
/** A virtual field: the line with its variable tokens, such as numbers, replaced by `<_>`. */
export const PATTERN_FIELD = "__pattern__";
/** The value under which a chart counts the less frequent values of a field. */
export const OTHER_VALUES = "(other values)";
/** Longer values, such as stack traces, would not fit into the URL of a query. */
const MAX_CHARTED_LENGTH = 300;

/** A field of the lines that match a query. */
export interface QueryField {
  name: string;
  source: LogField["source"];
  /** The parsers that extract the field. Streams can have different formats. */
  parsers: readonly LineParser[];
}

/** Removes the trailing comments, which would swallow appended text. */
function trimComments(query: string): string {
  return query.slice(0, tokenize("logql", query).at(-1)?.to);
}

export function appendStage(query: string, stage: string): string {
  return `${trimComments(query)} ${stage}`;
}

/** Returns the stream selector of a log query. */
export function streamSelector(query: string): string {
  const tokens = tokenize("logql", query);
  return query.slice(
    tokens.find(({ text }) => text === "{")?.from,
    tokens.find(({ text }) => text === "}")?.to,
  );
}

/** Returns a query for the stream of a record. */
export function recordStreamQuery({ labels }: LogRecord): string {
  return Object.entries(labels).reduce(
    (query, [name, value]) => addLogFilter(query, { name, value, source: "stream", isExcluded: false }),
    "{}",
  );
}

/** Appends the parsers that a query lacks. */
export function addParsers(query: string, parsers: readonly LineParser[]): string {
  const words = tokenize("logql", query).map(({ text }) => text);
  const missing = parsers.filter((parser) => !words.includes(parser));
  return missing.reduce((result, parser) => appendStage(result, `| ${parser}`), query);
}

export function addFieldFilter(query: string, field: QueryField, value: string, isExcluded: boolean): string {
  const { name, source, parsers } = field;
  const filter = { name, source, value, isExcluded, parser: parsers.at(-1) };
  return addLogFilter(addParsers(query, parsers.slice(0, -1)), filter);
}

/** Returns a metric query that counts the lines per value of a label in windows of `windowMs`. */
export function countByQuery(query: string, label: string, windowMs: number): string {
  // A metric query fails on a line that a parser rejects, while a log query returns the line.
  const canFail = tokenize("logql", query).some(({ text }) => text === "|");
  const lines = canFail ? appendStage(query, DROP_ERRORS) : trimComments(query);
  return `sum by (${label}) (count_over_time(${lines} [${toDurationLiteral(windowMs)}]))`;
}

/** Returns a metric query for the `limit` most frequent values of a field. */
export function topValuesQuery(query: string, field: QueryField, windowMs: number, limit: number): string {
  const lines = addFieldFilter(query, field, "", true);

  return `topk(${limit}, ${countByQuery(lines, filteredLabel(field.name), windowMs)})`;
}

/**
 * Returns a metric query that counts the lines per value of a field. `values` are the field's values, the most frequent
 * first. Those after the first `limit` are counted as `OTHER_VALUES`, which bounds the number of series.
 */
export function countValuesQuery(
  query: string,
  field: QueryField,
  values: readonly string[],
  limit: number,
  windowMs: number,
): string {
  const label = filteredLabel(field.name);
  const lines = addFieldFilter(query, field, "", true);
  if (values.length <= limit) return countByQuery(lines, label, windowMs);

  const kept = values.slice(0, limit).filter(({ length }) => length <= MAX_CHARTED_LENGTH);
  const literals = ["", ...kept].map(quote).join(" ");
  const template = `{{if eq .${label} ${literals}}}{{.${label}}}{{else}}${OTHER_VALUES}{{end}}`;
  return countByQuery(appendStage(lines, `| label_format ${label}=${quote(template)}`), label, windowMs);
}

/** Returns a metric query for the `limit` rarest kinds of lines that match none of `patterns`. */
export function rareLinesQuery(
  query: string,
  patterns: readonly string[],
  windowMs: number,
  limit: number,
): string {
  const stages = [...new Set(patterns)].map((pattern) => `!> ${quote(pattern)}`);
  const lines = appendStage(query, stages.join(" "));
  return `bottomk(${limit}, ${countByQuery(lines, `${PATTERN_FIELD}, ${LEVEL_FIELD}`, windowMs)})`;
}
