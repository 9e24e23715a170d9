"""The queries of the SQL benchmark, each as a user of Tricord and as a user of ClickHouse would write it.

`{range}` is a condition for the loaded time range, which excludes the data that is written during the run.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Query:
    """A query in both dialects."""

    name: str
    sql: str
    clickhouse: str
    # Whether both servers must return the same values, rather than only the same number of rows.
    is_exact: bool = True


QUERIES = [
    Query(
        "spans_by_service",
        "SELECT service_name, count(*) FROM spans WHERE {range} GROUP BY 1",
        "SELECT ServiceName, count() FROM spans WHERE {range} GROUP BY 1",
    ),
    Query(
        "latency_by_operation",
        "SELECT service_name, name, count(*), avg(duration_ns), max(duration_ns) FROM spans WHERE {range} GROUP BY 1, 2",
        "SELECT ServiceName, SpanName, count(), avg(Duration), max(Duration) FROM spans WHERE {range} GROUP BY 1, 2",
    ),
    Query(
        "p95_by_service",
        "SELECT service_name, approx_percentile(duration_ns, 0.95) FROM spans WHERE {range} GROUP BY 1",
        "SELECT ServiceName, quantile(0.95)(Duration) FROM spans WHERE {range} GROUP BY 1",
        is_exact=False,
    ),
    Query(
        "errors_by_route",
        "SELECT attributes->>'http.route', count(*), count(*) FILTER (WHERE status = 'error') FROM spans WHERE {range} GROUP BY 1",
        "SELECT SpanAttributes['http.route'], count(), countIf(StatusCode = 'error') FROM spans WHERE {range} GROUP BY 1",
    ),
    Query(
        "client_errors_by_pod",
        "SELECT resource->>'k8s.pod.name', count(*) FROM spans WHERE {range} AND (attributes->>'http.status_code')::int >= 400 GROUP BY 1",
        "SELECT ResourceAttributes['k8s.pod.name'], count() FROM spans WHERE {range} AND toInt32(SpanAttributes['http.status_code']) >= 400 GROUP BY 1",
    ),
    Query(
        "spans_per_minute",
        "SELECT date_trunc('minute', time), kind, count(*) FROM spans WHERE {range} GROUP BY 1, 2",
        "SELECT toDateTime64(m, 9), SpanKind, n FROM (SELECT toStartOfMinute(Timestamp) AS m, SpanKind, count() AS n FROM spans WHERE {range} GROUP BY 1, 2)",
    ),
    Query(
        "slowest_spans",
        "SELECT duration_ns, trace_id, span_id FROM spans WHERE {range} ORDER BY 1 DESC, 2, 3 LIMIT 10",
        "SELECT Duration, TraceId, SpanId FROM spans WHERE {range} ORDER BY 1 DESC, 2, 3 LIMIT 10",
    ),
    Query(
        "users_by_service",
        "SELECT service_name, count(DISTINCT attributes->>'user.id') FROM spans WHERE {range} GROUP BY 1",
        "SELECT ServiceName, uniqExact(SpanAttributes['user.id']) FROM spans WHERE {range} GROUP BY 1",
    ),
    Query(
        "busiest_traces",
        "SELECT trace_id, sum(duration_ns) FROM spans WHERE {range} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
        "SELECT TraceId, sum(Duration) FROM spans WHERE {range} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "callers_of_failed_spans",
        "SELECT p.service_name, count(*) FROM (SELECT * FROM spans WHERE {range}) p JOIN (SELECT * FROM spans WHERE {range} AND status = 'error') c "
        "ON c.trace_id = p.trace_id AND c.parent_span_id = p.span_id GROUP BY 1",
        "SELECT p.ServiceName, count() FROM (SELECT * FROM spans WHERE {range}) p JOIN (SELECT * FROM spans WHERE {range} AND StatusCode = 'error') c "
        "ON c.TraceId = p.TraceId AND c.ParentSpanId = p.SpanId GROUP BY 1",
    ),
    Query(
        "one_trace",
        "SELECT span_id, name, duration_ns FROM spans WHERE trace_id = '{trace}'",
        "SELECT SpanId, SpanName, Duration FROM spans WHERE TraceId = '{trace}'",
    ),
    Query(
        "one_user",
        "SELECT trace_id, span_id FROM spans WHERE {range} AND (attributes->>'user.id') = '{user}'",
        "SELECT TraceId, SpanId FROM spans WHERE {range} AND SpanAttributes['user.id'] = '{user}'",
    ),
    Query(
        "operations_of_a_service",
        "SELECT name, count(*), avg(duration_ns) FROM spans WHERE {range} AND service_name = 'service-7' GROUP BY 1",
        "SELECT SpanName, count(), avg(Duration) FROM spans WHERE {range} AND ServiceName = 'service-7' GROUP BY 1",
    ),
    Query(
        "errors_of_a_service",
        "SELECT name, count(*), avg(duration_ns) FROM spans WHERE {range} AND service_name = 'service-7' AND status = 'error' GROUP BY 1",
        "SELECT SpanName, count(), avg(Duration) FROM spans WHERE {range} AND ServiceName = 'service-7' AND StatusCode = 'error' GROUP BY 1",
    ),
    Query(
        "five_minutes_of_a_route",
        "SELECT service_name, count(*), max(duration_ns) FROM spans WHERE {five_minutes} AND (attributes->>'http.route') = '/api/route-7' GROUP BY 1",
        "SELECT ServiceName, count(), max(Duration) FROM spans WHERE {five_minutes} AND SpanAttributes['http.route'] = '/api/route-7' GROUP BY 1",
    ),
    Query(
        "trace_with_logs",
        "SELECT s.span_id, s.name, l.line FROM spans s JOIN logs l ON l.trace_id = s.trace_id AND l.span_id = s.span_id WHERE s.trace_id = '{trace}'",
        "SELECT s.SpanId, s.SpanName, l.Body FROM spans s JOIN logs l ON l.TraceId = s.TraceId AND l.SpanId = s.SpanId WHERE s.TraceId = '{trace}'",
    ),
    Query(
        "lines_by_service_and_level",
        "SELECT service_name, level, count(*) FROM logs WHERE {range} GROUP BY 1, 2",
        "SELECT ServiceName, SeverityText, count() FROM logs WHERE {range} GROUP BY 1, 2",
    ),
    Query(
        "lines_per_minute",
        "SELECT date_trunc('minute', time), level, count(*) FROM logs WHERE {range} GROUP BY 1, 2",
        "SELECT toDateTime64(m, 9), SeverityText, n FROM (SELECT toStartOfMinute(Timestamp) AS m, SeverityText, count() AS n FROM logs WHERE {range} GROUP BY 1, 2)",
    ),
    Query(
        "matching_lines_by_service",
        "SELECT service_name, count(*) FROM logs WHERE {range} AND line LIKE '%timeout%' GROUP BY 1",
        "SELECT ServiceName, count() FROM logs WHERE {range} AND Body LIKE '%timeout%' GROUP BY 1",
    ),
    Query(
        "matching_lines_in_any_case",
        "SELECT count(*) FROM logs WHERE {range} AND line ILIKE '%Failed%'",
        "SELECT count() FROM logs WHERE {range} AND Body ILIKE '%Failed%'",
    ),
    Query(
        "newest_error_lines",
        "SELECT time, line FROM logs WHERE {range} AND level = 'error' ORDER BY 1 DESC, 2 LIMIT 100",
        "SELECT Timestamp, Body FROM logs WHERE {range} AND SeverityText = 'error' ORDER BY 1 DESC, 2 LIMIT 100",
    ),
    Query(
        "most_frequent_first_words",
        "SELECT split_part(line, ' ', 1), count(*) FROM logs WHERE {range} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
        "SELECT splitByChar(' ', Body)[1], count() FROM logs WHERE {range} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "number_in_lines_of_a_service",
        "SELECT max((regexp_match(line, 'duration_us=([0-9]+)'))[1]::bigint) FROM logs WHERE {range} AND service_name = 'service-7'",
        "SELECT max(toInt64(extract(Body, 'duration_us=([0-9]+)'))) FROM logs WHERE {range} AND ServiceName = 'service-7'",
    ),
]
