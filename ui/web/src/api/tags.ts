// Looks up the tags that the server joins to the data of a query.

import { type TimeRange, toDurationLiteral } from "../lib/time";
import { type RangeQueryData, type RangeQueryLanguage, rangeQueryRequest, toTimeSeries } from "./series";
import { type ApiQuery, useApiOnce } from "./useApi";

/** A selector of series, log streams or spans, and the times at which to evaluate it. */
export interface TagSource extends TimeRange {
  language: RangeQueryLanguage;
  query: string;
  stepMs: number;
}

export interface TagLookup {
  /** Returns the distinct values of one of the requested tags. */
  getValues(tag: string): string[];
  query: ApiQuery<unknown>;
}

function groupByTags({ language, query, stepMs }: TagSource, tags: readonly string[]): string {
  if (language === "promql") return `group by (${tags}) (${query})`;
  if (language === "logql")
    return `sum by (${tags}) (count_over_time(${query} [${toDurationLiteral(stepMs)}]))`;
  return `${query} | count_over_time() by (${tags.map((tag) => `resource.${tag}`)}) with (exemplars=false)`;
}

/** Loads the values of `tags`, which may also name ordinary labels or resource attributes. */
export function useTags(source: TagSource | undefined, tags: readonly string[]): TagLookup {
  const query = useApiOnce<RangeQueryData>(
    source && tags.length > 0
      ? rangeQueryRequest(source.language, groupByTags(source, tags), source, source.stepMs)
      : undefined,
  );
  const series = toTimeSeries(query.response?.data ?? {});
  function getValues(tag: string): string[] {
    const values = series.flatMap(({ labels }) => {
      // TraceQL reports a missing attribute as `nil`.
      const attribute = labels[`resource.${tag}`];
      return labels[tag] || (attribute !== "nil" && attribute) || [];
    });
    return [...new Set(values)];
  }
  return { getValues, query };
}
