-- Queries whose results must be equal in Tricord and DuckDB. A line with the name precedes each query. The mark
-- "(empty)" means that the query returns no rows or a count of 0; all other queries must find data.
-- oracle.py chooses the values of the variables. Only DuckDB sees the text in a "duckdb:" comment, which usually
-- spells out the tie-breakers that Tricord adds.

-- Whole tables.

-- all_spans
SELECT * FROM spans;
-- all_logs
SELECT time, service_name, line, trace_id, span_id, labels, time_ns FROM logs;
-- all_log_columns
SELECT * FROM logs WHERE service_name = '${service}';
-- all_samples
SELECT * FROM samples;
-- all_series
SELECT name, job, instance, labels FROM series WHERE name IN ('temperature', 'special_values');
-- all_owners
SELECT service, team, tier, valid_from, valid_to FROM tables.owners;
-- count_spans
SELECT count(*) FROM spans;
-- count_logs
SELECT count(*) FROM logs;
-- count_samples
SELECT count(*) FROM samples;

-- Time bounds that fall exactly on rows.

-- time_equal
SELECT span_id, time FROM spans WHERE time = '${span_time}';
-- time_inclusive
SELECT count(*), min(time), max(time) FROM spans WHERE time >= '${span_time}' AND time <= '${later_span_time}';
-- time_exclusive
SELECT count(*), min(time), max(time) FROM spans WHERE time > '${span_time}' AND time < '${later_span_time}';
-- time_reversed_operands
SELECT count(*) FROM spans WHERE '${span_time}' < time AND ${later_span_ns} >= time_ns;
-- time_ns_off_by_one
SELECT count(*) FROM spans WHERE time_ns BETWEEN ${span_ns} + 1 AND ${later_span_ns} - 1;
-- time_not_between
SELECT count(*) FROM spans WHERE time NOT BETWEEN '${span_time}' AND '${later_span_time}';
-- time_or
SELECT count(*) FROM spans WHERE time < '${span_time}' OR time > '${later_span_time}';
-- time_or_other_column
SELECT count(*) FROM spans WHERE time > '${later_span_time}' OR kind = 'server';
-- time_not_equal
SELECT count(*) FROM spans WHERE time <> '${span_time}';
-- time_in_list
SELECT span_id FROM spans WHERE time_ns IN (${span_ns}, ${later_span_ns});
-- time_contradiction (empty)
SELECT count(*) FROM spans WHERE time > '${later_span_time}' AND time < '${span_time}';
-- time_extreme_bounds
SELECT count(*) FROM logs WHERE time_ns > -9223372036854775807 AND time_ns <= 9223372036854775807;
-- time_beyond_maximum (empty)
SELECT count(*) FROM logs WHERE time_ns > 9223372036854775807;
-- time_of_span_end
SELECT count(*) FROM spans WHERE time_ns + duration_ns >= ${span_ns} AND time_ns <= ${span_ns};
-- time_logs_half_open
SELECT time, line FROM logs WHERE time >= '${log_time}' AND time < '${later_log_time}';
-- time_logs_count
SELECT service_name, count(*) FROM logs WHERE time > '${log_time}' AND time <= '${later_log_time}' GROUP BY 1;
-- time_samples_inclusive
SELECT name, labels, time, value FROM samples WHERE time BETWEEN '${minute}' AND '${later_minute}';
-- time_samples_within_millisecond
SELECT count(*) FROM samples WHERE time >= '${after_minute}' AND time < '${later_minute}';
-- time_buckets
SELECT date_bin(INTERVAL '10 minutes', time) AS bucket, count(*) FROM logs GROUP BY 1 ORDER BY 1;
-- time_truncated
SELECT date_trunc('minute', time) AS start, count(*) FROM spans WHERE kind = 'server' GROUP BY 1 ORDER BY 1;

-- Conditions on the columns of spans.

-- span_trace
SELECT * FROM spans WHERE trace_id = '${trace}' ORDER BY time, span_id;
-- span_trace_list
SELECT trace_id, span_id FROM spans WHERE trace_id IN ('${trace}', '${other_trace}', 'not hex', '');
-- span_trace_uppercase (empty)
SELECT span_id FROM spans WHERE trace_id = '${upper_trace}';
-- span_trace_and_time
SELECT trace_id, span_id FROM spans WHERE trace_id IN ('${trace}', '${other_trace}') AND time > '2020-01-01T00:00:00Z';
-- span_trace_or_service
SELECT count(*) FROM spans WHERE trace_id = '${trace}' OR service_name = '${service}';
-- span_trace_prefix
SELECT count(*) FROM spans WHERE trace_id LIKE '0000%';
-- span_two_traces (empty)
SELECT count(*) FROM spans WHERE trace_id = '${trace}' AND trace_id = '${other_trace}';
-- span_id
SELECT trace_id, name FROM spans WHERE span_id = '${span}' OR parent_span_id = '${span}';
-- span_roots
SELECT service_name, count(*) FROM spans WHERE parent_span_id IS NULL GROUP BY 1;
-- span_empty_is_not_null (empty)
SELECT count(*) FROM spans WHERE parent_span_id = '' OR status_message = '' OR service_name = '';
-- span_service
SELECT name, count(*) FROM spans WHERE service_name = '${service}' GROUP BY 1;
-- span_service_case_and_unicode
SELECT service_name, count(*) FROM spans WHERE service_name IN ('Cart', '订单', 'c.rt', 'unknown_service') GROUP BY 1;
-- span_service_not_equal
SELECT count(*) FROM spans WHERE service_name <> '${service}';
-- span_service_null
SELECT count(*) FROM spans WHERE service_name IS NULL;
-- span_service_distinct_from
SELECT count(*) FROM spans WHERE service_name IS DISTINCT FROM '${service}';
-- span_service_not_in_null (empty)
SELECT count(*) FROM spans WHERE service_name NOT IN ('${service}', NULL);
-- span_empty_name
SELECT count(*) FROM spans WHERE name = '';
-- span_kind_and_status
SELECT kind, status, count(*) FROM spans WHERE kind IN ('server', 'unspecified') AND status IN ('error', 'unset') GROUP BY 1, 2;
-- span_unknown_kind (empty)
SELECT count(*) FROM spans WHERE kind = 'SERVER';
-- span_not
SELECT count(*) FROM spans WHERE NOT (kind = 'client' OR status_message = 'card declined');
-- span_status_message
SELECT status_message, count(*) FROM spans WHERE status_message LIKE '%line%' GROUP BY 1;
-- span_duration
SELECT duration_ns, count(*) FROM spans WHERE duration_ns >= 2000000000 AND duration_ns < 4000000000 GROUP BY 1;
-- span_name_wildcard
SELECT name, count(*) FROM spans WHERE name LIKE '%send_mail%' GROUP BY 1;
-- span_name_escaped
SELECT name, count(*) FROM spans WHERE name LIKE '%send\_mail%' ESCAPE '\' GROUP BY 1;

-- Attributes.

-- attribute_text
SELECT count(*) FROM spans WHERE attributes->>'http.route' = '/cart';
-- attribute_empty_text
SELECT count(*) FROM spans WHERE attributes->>'http.route' = '';
-- attribute_not_equal
SELECT count(*) FROM spans WHERE attributes->>'http.route' <> '/cart';
-- attribute_missing
SELECT count(*) FROM spans WHERE attributes->>'http.route' IS NULL AND attributes->>'absent' IS NULL;
-- attribute_default
SELECT count(*) FROM spans WHERE coalesce(attributes->>'http.route', '/cart') = '/cart';
-- attribute_integer_as_text
SELECT count(*) FROM spans WHERE attributes->>'http.status_code' = '500';
-- attribute_integer_other_spelling (empty)
SELECT count(*) FROM spans WHERE attributes->>'http.status_code' IN ('0200', '200.0', '+200');
-- attribute_integer_substring
SELECT count(*) FROM spans WHERE attributes->>'http.status_code' LIKE '%04%';
-- attribute_integer_cast
SELECT count(*) FROM spans WHERE (attributes->>'http.status_code')::bigint >= 404;
-- attribute_boolean
SELECT count(*) FROM spans WHERE attributes->>'cached' = 'true';
-- attribute_mixed_types
SELECT attributes->>'mixed' AS mixed, count(*) FROM spans GROUP BY 1;
-- attribute_mixed_integer
SELECT count(*) FROM spans WHERE attributes->>'mixed' = '1';
-- attribute_mixed_double
SELECT count(*) FROM spans WHERE attributes->>'mixed' = '1.0';
-- attribute_mixed_list
SELECT attributes->>'mixed' AS mixed, count(*) FROM spans WHERE attributes->>'mixed' IN ('NaN', '+Inf', 'AP8=', '[1]', 'null', '-7') GROUP BY 1;
-- attribute_compound
SELECT DISTINCT attributes->>'tags', attributes->>'nested', attributes->>'big', attributes->>'größe' FROM spans;
-- attribute_nested_member
SELECT count(*) FROM spans WHERE attributes->'nested'->>'z' = '1';
-- attribute_similar_keys
SELECT count(attributes->>'user.id'), count(attributes->>'user_id'), count(attributes->>'USER.ID') FROM spans;
-- attribute_and_whole_column
SELECT attributes->>'amount', attributes FROM spans WHERE attributes->>'user.id' = 'user-7';
-- attribute_text_search
SELECT count(*) FROM spans WHERE attributes LIKE '%"cached":true%';
-- attribute_or
SELECT count(*) FROM spans WHERE attributes->>'http.route' = '/pay' OR attributes->>'user.id' = 'user-7';
-- attribute_and_resource
SELECT attributes->>'service.version' AS own, resource->>'service.version' AS version, count(*) FROM spans GROUP BY 1, 2;
-- attribute_is_not_resource (empty)
SELECT count(*) FROM spans WHERE attributes->>'service.version' = '1.0';
-- resource_pod
SELECT resource->>'k8s.pod.name' AS pod, count(*) FROM spans WHERE resource->>'service.name' = '${service}' GROUP BY 1;
-- scope_name
SELECT scope->>'name' AS library, count(*) FROM spans GROUP BY 1;
-- events_and_links
SELECT span_id, events, links FROM spans WHERE events LIKE '%"exception"%' AND links <> '[]';

-- Logs.

-- log_substring
SELECT count(*) FROM logs WHERE line LIKE '%timeout%';
-- log_part_of_word
SELECT count(*) FROM logs WHERE line LIKE '%imeou%';
-- log_ignore_case
SELECT count(*) FROM logs WHERE line ILIKE '%TIMEOUT%';
-- log_not_like
SELECT count(*) FROM logs WHERE line NOT LIKE '%timeout%';
-- log_prefix_and_suffix
SELECT count(*) FROM logs WHERE line LIKE 'disk%' AND line LIKE '%full';
-- log_several_parts
SELECT count(*) FROM logs WHERE line LIKE '%100% full%';
-- log_escaped_percent
SELECT count(*) FROM logs WHERE line LIKE '%100\%%' ESCAPE '\';
-- log_default_escape
SELECT count(*) FROM logs WHERE line LIKE '%user\_id%' /* duckdb: ESCAPE '\' */;
-- log_escaped_backslash
SELECT count(*) FROM logs WHERE line LIKE '%C:\\temp%' ESCAPE '\';
-- log_regex_characters
SELECT count(*) FROM logs WHERE line LIKE '%(x|y) [z]*%';
-- log_unicode
SELECT count(*) FROM logs WHERE line LIKE '%注文 🛒%' OR line LIKE '%it''s%';
-- log_exact_line
SELECT time, service_name FROM logs WHERE line = 'user_id is missing';
-- log_regex
SELECT count(*) FROM logs WHERE regexp_like(line, 'took=4[0-9]{2}ms');
-- log_any
SELECT level, count(*) FROM logs WHERE level = ANY(string_to_array('error,warn', ',')) OR level > ALL(ARRAY['info']) GROUP BY 1;
-- attribute_keys
SELECT key, count(*) FROM spans, unnest(json_keys(attributes)) AS keys(key) GROUP BY 1;
-- log_level
SELECT service_name, level, count(*) FROM logs WHERE level IN ('error', 'warn', 'INFO') GROUP BY 1, 2;
-- log_trace
SELECT time, line, span_id FROM logs WHERE trace_id = '${trace}' ORDER BY time /* duckdb: , line, span_id */;
-- log_without_trace
SELECT count(*), count(trace_id), count(span_id) FROM logs WHERE span_id IS NULL;
-- log_empty_is_not_null (empty)
SELECT count(*) FROM logs WHERE trace_id = '';
-- log_label
SELECT labels->>'k8s_pod_name' AS pod, count(*) FROM logs WHERE labels->>'service_name' IN ('${service}', '') GROUP BY 1;
-- log_missing_label (empty)
SELECT count(*) FROM logs WHERE labels->>'absent' = '';
-- log_metadata
SELECT metadata->>'attempt' AS attempt, count(*) FROM logs WHERE metadata->>'user_id' LIKE '%-1%' GROUP BY 1;
-- log_metadata_is_not_label (empty)
SELECT count(*) FROM logs WHERE labels->>'attempt' = '1' OR metadata->>'service_name' = 'cart';
-- log_json_line
SELECT json_line->>'event' AS event, sum((json_line->>'total')::bigint)
FROM (SELECT CASE WHEN line LIKE '{"event"%' THEN line END AS json_line FROM logs) AS l GROUP BY 1;
-- log_json_cast_after_filter
SELECT (line::json)->>'event', count((line::json)->>'total') FROM logs WHERE strpos(line, '{"event"') = 1 GROUP BY 1;
-- recursive_paths_and_attributes
WITH RECURSIVE t AS (SELECT trace_id, span_id, ARRAY[name] AS path, attributes AS a FROM spans WHERE parent_span_id IS NULL
UNION ALL SELECT s.trace_id, s.span_id, path || ARRAY[s.name], a FROM spans s JOIN t ON s.trace_id = t.trace_id AND s.parent_span_id = t.span_id)
SELECT a->>'user.id', max(path[2]), count(*) FROM t GROUP BY 1;
-- log_string_functions
SELECT lower(split_part(line, ' ', 1)) AS word, max(length(line)), min(substr(line, 3, 5)), count(*) FROM logs GROUP BY 1;

-- Samples.

-- sample_selector
SELECT time, value FROM samples WHERE name = 'temperature' AND job = 'cart' AND labels->>'zone' = 'zone-1' ORDER BY time;
-- sample_missing_label
SELECT name, count(*) FROM samples WHERE labels->>'zone' IS NULL GROUP BY 1;
-- sample_empty_label (empty)
SELECT count(*) FROM samples WHERE labels->>'zone' = '';
-- sample_name_is_not_label (empty)
SELECT count(*) FROM samples WHERE labels->>'__name__' = 'temperature';
-- sample_not_equal
SELECT job, count(*) FROM samples WHERE job <> 'cart' AND name LIKE '%y_b%' GROUP BY 1;
-- sample_special_values
SELECT value, count(*) FROM samples WHERE name = 'special_values' GROUP BY 1 ORDER BY 1;
-- sample_nan
SELECT job, count(*), sum(value), avg(value) FROM samples WHERE name = 'special_values' GROUP BY 1;
-- sample_infinity
SELECT sum(value), min(value), max(value) FROM samples WHERE name = 'special_values' AND value > 0 AND NOT isnan(value);

-- Aggregates.

-- aggregate_integers
SELECT service_name, count(*), sum(duration_ns), avg(duration_ns), min(duration_ns), max(duration_ns) FROM spans GROUP BY 1 ORDER BY 1;
-- aggregate_floats
SELECT job, sum(value), avg(value), min(value), max(value) FROM samples WHERE name = 'temperature' GROUP BY 1 ORDER BY 1;
-- aggregate_variance
SELECT name, var_samp(value), var_pop(value), stddev(value), stddev_pop(value) FROM samples WHERE name <> 'special_values' GROUP BY 1 ORDER BY 1;
-- aggregate_integer_variance
SELECT kind, stddev_samp(duration_ns) FROM spans GROUP BY 1 ORDER BY 1;
-- aggregate_single_row
SELECT count(*), var_samp(duration_ns), var_pop(duration_ns) FROM spans WHERE span_id = '${span}';
-- aggregate_no_rows
SELECT count(*), sum(duration_ns), avg(duration_ns), min(name), stddev(duration_ns) FROM spans WHERE name = 'absent';
-- aggregate_cast_attribute
SELECT attributes->>'http.route' AS route, sum((attributes->>'amount')::double precision) FROM spans GROUP BY 1 ORDER BY 1;
-- aggregate_text_and_time
SELECT kind, min(name), max(name), min(time), max(time), max(status_message) FROM spans GROUP BY 1;
-- aggregate_weight
SELECT weight, count(*), sum(weight), sum(weight * duration_ns) /* duckdb: ::double */ / sum(weight) FROM spans GROUP BY 1;
-- aggregate_filter
SELECT service_name, count(*) FILTER (WHERE kind = 'server'), avg(duration_ns) FILTER (WHERE status = 'error'), count(*) FROM spans GROUP BY 1;
-- aggregate_count_columns
SELECT count(1), count(service_name), count(parent_span_id), count(status_message) FROM spans;
-- aggregate_count_distinct
SELECT service_name, count(DISTINCT trace_id), count(DISTINCT name), count(*) FROM spans GROUP BY 1;
-- aggregate_single_distinct
SELECT count(DISTINCT trace_id) FROM logs;
-- aggregate_sum_distinct
SELECT job, sum(DISTINCT value), avg(DISTINCT value), count(*) FROM samples WHERE name = 'memory_bytes' GROUP BY 1;
-- aggregate_boolean_and_bits
SELECT name, bool_and(duration_ns > 0), bool_or(kind = 'server'), bit_or(weight), bit_and(weight), bit_xor(duration_ns) FROM spans GROUP BY 1;
-- aggregate_median
SELECT job, median(value), percentile_cont(0.75) WITHIN GROUP (ORDER BY value) FROM samples WHERE name = 'temperature' GROUP BY 1;
-- aggregate_selections
SELECT service_name, percentile_disc(0.9) WITHIN GROUP (ORDER BY duration_ns), percentile_disc(0.3) WITHIN GROUP (ORDER BY name DESC),
       percentile_cont(0.95) WITHIN GROUP (ORDER BY duration_ns::double precision), mode() WITHIN GROUP (ORDER BY weight)
FROM spans GROUP BY 1;
-- aggregate_regression
SELECT service_name, corr(duration_ns, time_ns % 1000), covar_samp(duration_ns, time_ns % 1000), regr_count(duration_ns, weight),
       regr_slope(duration_ns / 1e6, time_ns % 1000), sum(duration_ns / 1e6 * 0.1), sum(-duration_ns + 1)
FROM spans GROUP BY 1;
-- aggregate_approximate
SELECT abs(approx_percentile_cont(duration_ns, 0.6) / percentile_cont(0.6) WITHIN GROUP (ORDER BY duration_ns::double precision) - 1) < 0.05,
       abs(approx_median(duration_ns) / median(duration_ns::double precision) - 1) < 0.05,
       abs(approx_distinct(trace_id)::double precision / count(DISTINCT trace_id) - 1) < 0.05
FROM spans;
-- aggregate_ordered
SELECT trace_id, array_agg(span_id ORDER BY time, span_id), string_agg(name, '>' ORDER BY time, span_id)
FROM spans WHERE trace_id IN ('${trace}', '${other_trace}') GROUP BY 1;
-- aggregate_first_and_last
SELECT instance, first_value(value ORDER BY time), last_value(value ORDER BY time) FROM samples WHERE name = 'requests_total' GROUP BY 1;
-- aggregate_having
SELECT trace_id, count(*) FROM spans GROUP BY 1 HAVING count(*) >= 8 AND max(duration_ns) > 1000000000;
-- aggregate_expression
SELECT CASE WHEN duration_ns < 1000000 THEN 'fast' WHEN duration_ns < 1000000000 THEN 'normal' ELSE 'slow' END AS speed, count(*) FROM spans GROUP BY 1;
-- aggregate_rollup
SELECT service_name, kind, grouping(service_name), count(*) FROM spans GROUP BY ROLLUP (service_name, kind);
-- aggregate_of_aggregate
SELECT size, count(*) FROM (SELECT count(*) AS size FROM spans GROUP BY trace_id) AS t GROUP BY 1 ORDER BY 1;
-- aggregate_equal_lines
SELECT time, line, count(*) FROM logs GROUP BY 1, 2 HAVING count(*) > 1;
-- distinct_rows
SELECT DISTINCT service_name, kind FROM spans;
-- distinct_with_limit
SELECT DISTINCT service_name, name FROM spans ORDER BY service_name /* duckdb: , name */ LIMIT 11;
-- distinct_on
SELECT DISTINCT ON (service_name) service_name, span_id FROM spans ORDER BY service_name, duration_ns DESC, span_id;

-- Sorting and limits.

-- top_with_ties
SELECT span_id, duration_ns FROM spans ORDER BY duration_ns DESC /* duckdb: , span_id */ LIMIT 10;
-- top_by_hidden_column
SELECT name, span_id FROM spans ORDER BY duration_ns /* duckdb: , name, span_id */ LIMIT 25;
-- top_with_offset
SELECT span_id, duration_ns FROM spans ORDER BY duration_ns DESC /* duckdb: , span_id */ LIMIT 10 OFFSET 95;
-- top_offset_beyond_end (empty)
SELECT span_id FROM spans ORDER BY span_id LIMIT 10 OFFSET 10000000;
-- top_offset_only
SELECT span_id FROM spans WHERE service_name = '${service}' ORDER BY time DESC /* duckdb: , span_id */ OFFSET 400;
-- top_nulls_first
SELECT service_name, span_id FROM spans ORDER BY service_name DESC /* duckdb: , span_id */ LIMIT 5;
-- top_nulls_last
SELECT attributes->>'user.id' AS customer, span_id FROM spans ORDER BY 1 DESC NULLS LAST /* duckdb: , span_id */ LIMIT 20;
-- top_newest_lines
SELECT time, service_name, line FROM logs ORDER BY time DESC /* duckdb: , service_name, line */ LIMIT 100;
-- top_oldest_matching_lines
SELECT time, line FROM logs WHERE length(line) % 2 = 0 ORDER BY time /* duckdb: , line */ LIMIT 30;
-- top_samples
SELECT value, instance, time FROM samples WHERE name = 'memory_bytes' ORDER BY value DESC /* duckdb: , instance, time */ LIMIT 15;
-- top_groups
SELECT trace_id, count(*) AS size FROM spans GROUP BY 1 ORDER BY size DESC /* duckdb: , trace_id */ LIMIT 12;
-- limit_without_order
SELECT span_id, name FROM spans /* duckdb: ORDER BY time DESC, span_id, name */ LIMIT 7;
-- limit_zero (empty)
SELECT * FROM logs LIMIT 0;
-- limit_before_filter
SELECT kind, count(*) FROM (SELECT kind FROM spans ORDER BY span_id LIMIT 200) AS s WHERE kind <> 'client' GROUP BY 1;

-- Window functions.

-- window_top_per_group
SELECT service_name, span_id, place
FROM (SELECT service_name, span_id, row_number() OVER (PARTITION BY service_name ORDER BY duration_ns DESC, span_id) AS place FROM spans) AS s
WHERE place <= 3 ORDER BY service_name, place;
-- window_ranks
SELECT span_id, rank() OVER w, dense_rank() OVER w, percent_rank() OVER w, cume_dist() OVER w
FROM spans WHERE service_name = '${service}' WINDOW w AS (ORDER BY duration_ns) ORDER BY span_id;
-- window_counter_increase
SELECT time, value - lag(value) OVER (ORDER BY time), lead(value, 2) OVER (ORDER BY time) FROM samples
WHERE name = 'requests_total' AND instance = 'cart-0' ORDER BY time;
-- window_moving_average
SELECT time, avg(value) OVER w, sum(value) OVER w, max(value) OVER w FROM samples WHERE name = 'temperature' AND instance = 'cart-1'
WINDOW w AS (ORDER BY time ROWS BETWEEN 4 PRECEDING AND CURRENT ROW) ORDER BY time;
-- window_running_total
SELECT span_id, sum(duration_ns) OVER (ORDER BY time), count(*) OVER () FROM spans WHERE trace_id = '${trace}';
-- window_share
SELECT service_name, count(*)::double precision / sum(count(*)) OVER () FROM logs GROUP BY 1;
-- window_before_filter
SELECT span_id, place FROM (SELECT span_id, time, ntile(50) OVER (ORDER BY time, span_id) AS place FROM spans) AS s
WHERE time BETWEEN '${span_time}' AND '${later_span_time}';

-- Subqueries and set operations.

-- cte_used_twice
WITH totals AS (SELECT service_name, sum(duration_ns) AS total FROM spans GROUP BY 1)
SELECT service_name FROM totals WHERE total > (SELECT avg(total) FROM totals);
-- subquery_scalar
SELECT count(*) FROM spans WHERE duration_ns > (SELECT avg(duration_ns) FROM spans);
-- subquery_time_bound
SELECT count(*) FROM logs WHERE time >= (SELECT min(time) FROM spans WHERE trace_id = '${trace}');
-- subquery_correlated
SELECT span_id FROM spans s WHERE duration_ns = (SELECT max(duration_ns) FROM spans o WHERE o.service_name = s.service_name);
-- subquery_in_select
SELECT span_id, (SELECT count(*) FROM logs l WHERE l.span_id = s.span_id) FROM spans s WHERE trace_id = '${trace}';
-- subquery_in
SELECT service_name, count(*) FROM logs WHERE trace_id IN (SELECT trace_id FROM spans WHERE duration_ns > 1000000000) GROUP BY 1;
-- subquery_not_in
SELECT count(*) FROM spans WHERE trace_id NOT IN (SELECT trace_id FROM logs WHERE trace_id IS NOT NULL);
-- subquery_not_in_with_null (empty)
SELECT count(*) FROM spans WHERE trace_id NOT IN (SELECT trace_id FROM logs);
-- subquery_null_not_in
SELECT count(*) FROM logs WHERE span_id NOT IN (SELECT span_id FROM spans WHERE kind = 'server');
-- subquery_exists
SELECT count(*) FROM spans s WHERE EXISTS (SELECT 1 FROM logs l WHERE l.trace_id = s.trace_id AND l.time > s.time);
-- subquery_not_exists
SELECT count(*) FROM logs l WHERE NOT EXISTS (SELECT 1 FROM spans s WHERE s.span_id = l.span_id);
-- subquery_exists_or
SELECT count(*) FROM spans s WHERE kind = 'server' OR EXISTS (SELECT 1 FROM logs l WHERE l.span_id = s.span_id);
-- union_timeline
SELECT time, 'span' AS signal, name AS content FROM spans WHERE trace_id = '${trace}'
UNION ALL SELECT time, 'log', line FROM logs WHERE trace_id = '${trace}' ORDER BY time /* duckdb: , signal, content */;
-- union_distinct
SELECT service_name FROM spans UNION SELECT service_name FROM logs;
-- union_grouped
SELECT service_name, count(*) FROM (SELECT service_name FROM spans UNION ALL SELECT service_name FROM logs) AS u GROUP BY 1;
-- intersect_ids
SELECT trace_id FROM spans WHERE kind = 'server' INTERSECT SELECT trace_id FROM logs WHERE service_name = '${service}';
-- except_ids
SELECT trace_id FROM logs EXCEPT SELECT trace_id FROM spans WHERE kind = 'server';

-- Joins.

-- join_one_trace
SELECT s.name, l.time, l.line FROM spans s JOIN logs l ON l.trace_id = s.trace_id AND l.span_id = s.span_id
WHERE s.trace_id = '${trace}' ORDER BY l.time /* duckdb: , s.name, l.line */;
-- join_slowest_traces
WITH slow AS (SELECT trace_id FROM spans WHERE parent_span_id IS NULL ORDER BY duration_ns DESC, trace_id LIMIT 5)
SELECT l.trace_id, l.line FROM slow JOIN logs l USING (trace_id);
-- join_many_traces
SELECT s.service_name, l.service_name, count(*) FROM spans s JOIN logs l ON l.trace_id = s.trace_id WHERE s.parent_span_id IS NULL GROUP BY 1, 2;
-- join_errors
SELECT s.status_message, l.level, count(*) FROM spans s JOIN logs l USING (trace_id, span_id) WHERE s.status = 'error' GROUP BY 1, 2;
-- join_logs_to_spans
SELECT s.trace_id, s.span_id FROM logs l JOIN spans s ON s.trace_id = l.trace_id WHERE l.time BETWEEN '${log_time}' AND '${later_log_time}';
-- join_empty_side (empty)
SELECT l.line FROM spans s JOIN logs l USING (trace_id) WHERE s.name = 'absent';
-- join_left
SELECT s.span_id, l.line FROM spans s LEFT JOIN logs l ON l.span_id = s.span_id AND l.line LIKE '%e%' WHERE s.service_name = '${service}';
-- join_left_keeps_all_logs
SELECT count(*), count(s.span_id) FROM logs l LEFT JOIN spans s ON s.trace_id = l.trace_id AND s.span_id = '${span}';
-- join_right
SELECT count(*), count(s.span_id) FROM (SELECT * FROM spans WHERE trace_id = '${trace}') AS s RIGHT JOIN logs l ON l.span_id = s.span_id;
-- join_full
SELECT s.service_name, l.service_name, count(*) FROM spans s FULL JOIN logs l ON l.trace_id = s.trace_id AND l.span_id = s.span_id GROUP BY 1, 2;
-- join_cross
SELECT s.span_id, l.time FROM spans s CROSS JOIN logs l WHERE s.span_id = '${span}' AND l.trace_id = '${other_trace}';
-- join_null_keys
SELECT count(*) FROM (SELECT DISTINCT status_message AS id FROM spans) AS s JOIN logs l ON l.trace_id IS NOT DISTINCT FROM s.id;
-- join_during_span
SELECT count(*) FROM spans s JOIN logs l ON l.trace_id = s.trace_id AND l.time_ns BETWEEN s.time_ns AND s.time_ns + s.duration_ns;
-- join_after_limit
SELECT count(*) FROM spans s JOIN (SELECT trace_id FROM logs ORDER BY time, trace_id LIMIT 500) AS l USING (trace_id) WHERE s.kind = 'server';
-- join_on_attribute
SELECT count(*) FROM spans s JOIN logs l ON l.metadata->>'user_id' = s.attributes->>'user.id' WHERE s.status_message = 'card declined';
-- join_service_graph
SELECT p.service_name, c.service_name, count(*), avg(c.duration_ns) FROM spans p
JOIN spans c ON c.trace_id = p.trace_id AND c.parent_span_id = p.span_id WHERE p.service_name <> c.service_name GROUP BY 1, 2 ORDER BY 1, 2;
-- join_missing_parents
SELECT c.span_id FROM spans c LEFT JOIN spans p ON p.trace_id = c.trace_id AND p.span_id = c.parent_span_id
WHERE c.parent_span_id IS NOT NULL AND p.span_id IS NULL;
-- join_grandchildren
SELECT a.kind, count(*) FROM spans a JOIN spans b ON b.parent_span_id = a.span_id JOIN spans c ON c.parent_span_id = b.span_id GROUP BY 1;
-- join_owners_in_time
SELECT o.team, count(*), sum(s.duration_ns) FROM spans s JOIN tables.owners o ON o.service = s.service_name
AND (o.valid_from IS NULL OR s.time >= o.valid_from) AND (o.valid_to IS NULL OR s.time < o.valid_to) GROUP BY 1 ORDER BY 1;
-- join_unowned_logs
SELECT l.service_name, count(*) FROM logs l LEFT JOIN tables.owners o ON o.service = l.service_name WHERE o.team IS NULL GROUP BY 1;
-- join_owners_without_spans
SELECT o.service, o.team, count(s.span_id) FROM tables.owners o LEFT JOIN spans s ON s.service_name = o.service GROUP BY 1, 2;
-- join_owners_subquery
SELECT count(*) FROM logs WHERE service_name IN (SELECT service FROM tables.owners WHERE team = 'platform' AND tier = '1');
-- join_owners_of_samples
SELECT o.team, avg(m.value) FROM samples m JOIN tables.owners o ON o.service = m.job AND o.valid_to IS NULL WHERE m.name = 'memory_bytes' GROUP BY 1;
-- join_owners_spans_and_logs
SELECT o.team, count(DISTINCT s.trace_id), count(*) FROM tables.owners o JOIN spans s ON s.service_name = o.service
JOIN logs l ON l.trace_id = s.trace_id WHERE o.valid_to IS NULL AND s.kind = 'server' GROUP BY 1;
-- join_spans_and_samples
SELECT s.service_name, count(*), avg(m.value) FROM spans s JOIN samples m ON m.instance = s.resource->>'k8s.pod.name'
AND m.time_ns / 60000000000 = s.time_ns / 60000000000 WHERE m.name = 'memory_bytes' GROUP BY 1;
-- join_values
SELECT v.description, count(*) FROM spans JOIN (VALUES ('server', 'in'), ('client', 'out')) AS v (kind, description) USING (kind) GROUP BY 1;
-- join_logs_of_slowest_traces
SELECT l.trace_id, count(*) FROM (SELECT trace_id, sum(duration_ns) AS total FROM spans GROUP BY 1 ORDER BY total DESC, trace_id LIMIT 40) t
JOIN logs l ON l.trace_id = t.trace_id GROUP BY 1;

-- Top-k of groups that lie within one shard.

-- top_traces_with_having
SELECT trace_id, count(*) AS spans, avg(duration_ns) AS mean FROM spans GROUP BY 1 HAVING count(*) > 2 ORDER BY mean DESC, trace_id LIMIT 9;
-- top_services_of_traces
SELECT service_name, trace_id, count(*) AS spans FROM spans WHERE kind <> 'client' GROUP BY 1, 2
ORDER BY spans DESC /* duckdb: , service_name, trace_id */ LIMIT 9 OFFSET 2;
-- top_traces_with_rollup
SELECT trace_id, count(*) AS spans FROM spans GROUP BY ROLLUP (trace_id) ORDER BY spans DESC, trace_id LIMIT 4;
-- top_traces_of_logs
SELECT trace_id, count(*) AS lines FROM logs GROUP BY 1 ORDER BY lines DESC, trace_id LIMIT 9;

-- Orders that a limit must keep.

-- limit_with_constant_column
SELECT time, 'span' AS signal FROM spans ORDER BY time DESC LIMIT 3;
-- limit_after_distinct_on
SELECT DISTINCT ON (name) name, duration_ns FROM spans ORDER BY name DESC, duration_ns LIMIT 3;
-- limit_after_sorted_subquery
WITH counts AS (SELECT name, count(*) AS spans FROM spans GROUP BY 1 ORDER BY spans DESC, name) SELECT * FROM counts WHERE name <> '' LIMIT 2;

-- Merged columns, subqueries for each row, and recursion.

-- full_join_using
SELECT * FROM (SELECT trace_id, count(*) AS spans FROM spans GROUP BY 1) s
FULL JOIN (SELECT trace_id, count(*) AS lines FROM logs GROUP BY 1) l USING (trace_id);
-- order_of_subquery
SELECT row_number() OVER () AS place, span_id FROM (SELECT span_id FROM spans ORDER BY duration_ns DESC, span_id LIMIT 9) t;
-- lateral_last_line
SELECT s.span_id, l.line FROM spans s
LEFT JOIN LATERAL (SELECT line FROM logs WHERE trace_id = s.trace_id ORDER BY time_ns DESC, line LIMIT 1) l ON true;
-- correlated_count_with_range
SELECT span_id, (SELECT count(*) FROM logs l WHERE l.trace_id = s.trace_id AND l.time_ns >= s.time_ns) AS lines FROM spans s;
-- span_trees
WITH RECURSIVE tree AS (
  SELECT trace_id, span_id, 0 AS depth FROM spans WHERE parent_span_id IS NULL AND trace_id < '8'
  UNION ALL
  SELECT s.trace_id, s.span_id, t.depth + 1 FROM spans s JOIN tree t ON s.trace_id = t.trace_id AND s.parent_span_id = t.span_id
) SELECT * FROM tree;
-- except_all
SELECT trace_id FROM spans EXCEPT ALL SELECT trace_id FROM logs;
