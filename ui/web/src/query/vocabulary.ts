// The reserved words of LogQL, TraceQL and SQL.

function words(text: string): string[] {
  return text.trim().split(/\s+/);
}

export const LOGQL_STAGES = words(
  "json logfmt pattern regexp unpack line_format label_format decolorize drop keep unwrap",
);

/** The words that join or modify expressions, in LogQL as in PromQL. */
export const OPERATOR_KEYWORDS = words(
  "and or unless by without on ignoring group_left group_right bool offset",
);

/** Matches the words that precede a list of labels, in LogQL as in PromQL. */
export const LABEL_LIST_KEYWORD = /^(by|without|on|ignoring|group_left|group_right)$/i;

export const LOGQL_FUNCTIONS = words(`
  rate rate_counter bytes_rate count_over_time bytes_over_time sum_over_time avg_over_time min_over_time
  max_over_time first_over_time last_over_time quantile_over_time stddev_over_time stdvar_over_time absent_over_time
  sum avg min max count stddev stdvar topk bottomk approx_topk sort sort_desc label_replace vector`);

export const TRACEQL_METRIC_FUNCTIONS = words(`
  rate count_over_time sum_over_time avg_over_time min_over_time max_over_time quantile_over_time
  histogram_over_time compare`);

export const TRACEQL_STAGES = words("select by count avg min max sum coalesce topk bottomk");

export const TRACEQL_INTRINSICS = words(`
  name status statusMessage kind duration traceDuration rootName rootServiceName nestedSetLeft nestedSetRight
  nestedSetParent span:name span:status span:statusMessage span:kind span:duration span:id span:parentID
  span:childCount span:startTime span:endTime span:traceState trace:id trace:duration trace:rootName
  trace:rootService event:name event:time event:timeSinceStart link:traceID link:spanID link:traceState
  instrumentation:name instrumentation:version instrumentation:schemaURL resource:schemaURL`);

/** The values of the intrinsics that are compared with a keyword instead of a string. */
export const TRACEQL_ENUMS: ReadonlyMap<string, string[]> = new Map([
  ["status", words("error ok unset")],
  ["kind", words("server client producer consumer internal unspecified")],
]);

export const SQL_KEYWORDS = words(`
  ALL ANALYZE AND AS ASC BETWEEN BY CASE CAST CROSS CURRENT DESC DISTINCT ELSE END EXCEPT EXISTS EXPLAIN FALSE FILTER
  FOLLOWING FROM FULL GROUP HAVING ILIKE IN INNER INTERSECT INTERVAL IS JOIN LEFT LIKE LIMIT NOT NULL NULLS OFFSET ON OR
  ORDER OUTER OVER PARTITION PRECEDING RIGHT ROW ROWS SELECT THEN TRUE UNBOUNDED UNION USING VALUES WHEN WHERE WITH`);

/** The most common functions. The server has many more. */
export const SQL_FUNCTIONS = words(`
  count sum avg min max coalesce nullif round abs lower upper length substr split_part replace regexp_like
  regexp_replace now date_bin date_trunc date_part row_number rank lag lead`);

export const SQL_TABLE_FUNCTIONS = words(
  "promql logql traceql profile_stacks attribute_keys attribute_values generate_series",
);
