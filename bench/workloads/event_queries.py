r"""The queries of the generated logs and traces.

The parsers reduce the servers' response formats to comparable values. `make bench` runs these examples:

>>> parse_loki_lines(b'{"data":{"result":[{"values":[["2","b"],["1","{\\"msg\\":\\"a\\"}"]]}]}}')
['a', 'b']
>>> parse_victoria_lines(b'{"_msg":"a","_time":"1Z"}\n{"_msg":"b","_time":"2Z"}\n')
['a', 'b']
>>> len(drop_ambiguous_lines([(time_ns // 2, "a") for time_ns in range(LINE_LIMIT)]))
98
>>> sum_samples(b'{"data":{"result":[{"values":[[1,"2"],[2,"0"],[3,"3.5"]]}]}}')
(2, 5.5)
>>> count_spans(b'{"batches":[{"scopeSpans":[{"spans":[{"spanId":"x","name":"y"}]}]}]}')
1
>>> count_rows(b'{"trace_id":"a"}\n{"trace_id":"b"}\n'), count_rows(b"")
(2, 0)
>>> count_items(b'{"traces":[{"traceID":"a"}]}')
1
>>> sum_series(b'{"series":[{"samples":[{"timestampMs":"1","value":2},{"value":3}]}]}')
(1, 5.0)
>>> sum_series(b'{"data":{"result":[{"values":[[1,"2"],[2,"3"]]}]}}')
(1, 5.0)
"""

import json
import math
from collections.abc import Callable
from typing import Any

from bench.workloads.load import SECOND_NS
from bench.workloads.queries import Call, Query

ABSENT_TEXT = "no route to host 10.1.2.3"
LINE_LIMIT = 100
TRACE_LIMIT = 20
LOG_STEP_S = 300
# Ranges extend past the newest data, to include unfinished traces and the writes during a measurement.
RANGE_MARGIN_S = 120
ALL_STREAMS = '{cluster="eu"}'
JSON_STREAMS = '{service="catalog"}'
LOGFMT_STREAMS = '{service="cart"}'
PLAIN_STREAMS = '{service="payment"}'
TEXT_STREAMS = '{service=~"cart|payment|search|users"}'
CART_SPANS = 'resource.service.name = "cart"'


def drop_ambiguous_lines(entries: list[tuple[Any, str]]) -> list[str]:
    """Sorts the lines. If they reach the limit, omits the oldest timestamp, because servers break ties differently."""
    oldest = min(entries)[0] if len(entries) == LINE_LIMIT else None
    return sorted(line for timestamp, line in entries if timestamp != oldest)


def extract_message(line: str) -> str:
    """Returns the part of a line that VictoriaLogs stores as its message."""
    return json.loads(line)["msg"] if line.startswith("{") else line


def parse_loki_lines(body: bytes) -> list[str]:
    entries = [entry for stream in parse_items(body) for entry in stream["values"]]
    return drop_ambiguous_lines(
        [(int(entry[0]), extract_message(entry[1])) for entry in entries]
    )


def parse_victoria_lines(body: bytes) -> list[str]:
    rows = map(json.loads, body.splitlines())
    # Without the time zone, RFC 3339 timestamps of any precision sort as text.
    return drop_ambiguous_lines(
        [(row["_time"].removesuffix("Z"), row["_msg"]) for row in rows]
    )


def parse_items(body: bytes) -> list[Any]:
    """Returns the traces, series or label values in a response of any of the servers."""
    response = json.loads(body)
    for key in ["traces", "series", "tagValues", "values", "data"]:
        if items := response.get(key):
            return items["result"] if isinstance(items, dict) else items
    return []


def count_items(body: bytes) -> int:
    return len(parse_items(body))


def count_rows(body: bytes) -> int:
    return len(body.splitlines())


def count_spans(body: bytes) -> int:
    """Counts the JSON objects that have a span ID and a span name."""
    objects: list[dict[str, object]] = []
    json.loads(body, object_hook=objects.append)
    return sum(
        keys >= {"spanId", "name"} or keys >= {"spanID", "operationName"}
        for keys in map(set, objects)
    )


def parse_label_values(body: bytes) -> list[str]:
    items = parse_items(body)
    return sorted(item if isinstance(item, str) else item["value"] for item in items)


def sum_samples(body: bytes) -> tuple[int, float]:
    """Returns the number of nonzero samples and their sum. The queries return integers, so the sum is exact."""
    values: list[float] = []
    for series in parse_items(body):
        pairs = [series["value"]] if "value" in series else series.get("values", [])
        values += [float(value) for _, value in pairs]
        values += [
            float(sample.get("value", 0)) for sample in series.get("samples", [])
        ]
    return len(values) - values.count(0), sum(values)


def sum_series(body: bytes) -> tuple[int, float]:
    """Returns the number of series and the sum of their samples."""
    return count_items(body), sum_samples(body)[1]


def build_log_queries(start_s: int, end_s: int, trace_id: str) -> list[Query]:
    # VictoriaLogs aligns its intervals to multiples of the step, so widen the range to whole steps.
    start_s -= start_s % LOG_STEP_S
    end_s = math.ceil((end_s + RANGE_MARGIN_S) / LOG_STEP_S) * LOG_STEP_S

    loki_range = {"start": start_s * SECOND_NS, "end": end_s * SECOND_NS}
    # VictoriaLogs includes the entire last second of the range.
    victoria_range = {"start": start_s, "end": end_s - 1}

    def loki(path: str, parse: Callable[[bytes], object], **extra: str | int) -> Call:
        return Call(f"/loki/api/v1/{path}", loki_range | extra, parse)

    def peer(path: str, parse: Callable[[bytes], object], **extra: str | int) -> Call:
        return Call(f"/select/logsql/{path}", victoria_range | extra, parse)

    def lines(name: str, logql: str, logsql: str) -> Query:
        return Query(
            name,
            loki("query_range", parse_loki_lines, query=logql, limit=LINE_LIMIT),
            peer("query", parse_victoria_lines, query=logsql, limit=LINE_LIMIT),
        )

    def metric(name: str, logql: str, logsql: str, step_s: int = LOG_STEP_S) -> Query:
        # In LogQL, each step covers the interval that ends at its timestamp.
        first_ns = (start_s + step_s) * SECOND_NS
        return Query(
            name,
            loki("query_range", sum_samples, query=logql, start=first_ns, step=step_s),
            peer("stats_query_range", sum_samples, query=logsql, step=f"{step_s}s"),
        )

    def instant(name: str, logql: str, logsql: str) -> Query:
        parameters = {"query": logql, "time": end_s * SECOND_NS}
        call = Call("/loki/api/v1/query", parameters, sum_samples)
        return Query(name, call, peer("stats_query", sum_samples, query=logsql))

    return [
        lines(
            "String with no matches",
            f'{ALL_STREAMS} |= "{ABSENT_TEXT}"',
            f'"{ABSENT_TEXT}"',
        ),
        lines("Last 100 lines with a word", f'{ALL_STREAMS} |= "timeout"', "timeout"),
        metric(
            "Volume by level",
            f"sum by (level) (count_over_time({ALL_STREAMS}[1m]))",
            "* | stats by (level) count()",
            step_s=60,
        ),
        # Plain-text lines have the ID only as metadata, and no field `logger`.
        lines(
            "Lines of a trace",
            f'{ALL_STREAMS} |= "{trace_id}"',
            f"{trace_id} OR (trace_id:={trace_id} logger:*)",
        ),
        lines("Last lines of a service", PLAIN_STREAMS, PLAIN_STREAMS),
        lines(
            "Errors of a service",
            f'{PLAIN_STREAMS} | level="error"',
            f'{PLAIN_STREAMS} level:="error"',
        ),
        lines(
            "Case-insensitive search",
            f'{ALL_STREAMS} |~ "(?i)No Invoice left"',
            'i("No Invoice left")',
        ),
        Query(
            "Values of a label",
            loki("label/pod/values", parse_label_values),
            peer("stream_field_values", parse_label_values, query="*", field="pod"),
        ),
        metric(
            "Lines with a word, by service",
            f'sum by (service) (count_over_time({ALL_STREAMS} |= "timeout" [5m]))',
            "timeout | stats by (service) count()",
        ),
        metric(
            "Bytes by service",
            f"sum by (service) (bytes_over_time({TEXT_STREAMS}[5m]))",
            f"{TEXT_STREAMS} | stats by (service) sum_len(_msg)",
        ),
        metric(
            "Requests by status, JSON",
            f'sum by (status) (count_over_time({JSON_STREAMS} | json status="status" [5m]))',
            f"{JSON_STREAMS} | stats by (status) count()",
        ),
        metric(
            "Time spent by method, logfmt",
            f"sum by (method) (sum_over_time({LOGFMT_STREAMS} | logfmt method, duration_ms | unwrap duration_ms [5m]))",
            f"{LOGFMT_STREAMS} | unpack_logfmt fields (method, duration_ms) | stats by (method) sum(duration_ms)",
        ),
        instant(
            "Slow requests by path, JSON",
            f'sum by (path) (count_over_time({JSON_STREAMS} | json path="path", ms="duration_ms" | ms > 2000 [{end_s - start_s}s]))',
            f"{JSON_STREAMS} duration_ms:>2000 | stats by (path) count()",
        ),
    ]


def build_trace_queries(start_s: int, end_s: int, trace_id: str) -> list[Query]:
    time_range = {"start": start_s, "end": end_s + RANGE_MARGIN_S}
    range_us = {name: time_s * 10**6 for name, time_s in time_range.items()}

    def call(path: str, parse: Callable[[bytes], object], **extra: str | int) -> Call:
        return Call(path, time_range | extra, parse)

    def search(condition: str) -> Call:
        query = f"{{ {condition} }}"
        return call("/tempo/api/search", count_items, q=query, limit=TRACE_LIMIT)

    def by_service(name: str, condition: str, **filters: str) -> Query:
        parameters = {"service": "cart", "limit": TRACE_LIMIT, **range_us, **filters}
        peer = Call("/select/jaeger/api/traces", parameters, count_items)
        return Query(name, search(CART_SPANS + condition), peer)

    def by_user(name: str, user: str) -> Query:
        logsql = f'"span_attr:user.id":="{user}" | uniq by (trace_id)'
        peer = call("/select/logsql/query", count_rows, query=logsql, limit=TRACE_LIMIT)
        return Query(name, search(f'span.user.id = "{user}"'), peer)

    def metric(
        name: str, traceql: str, logsql: str, parse: Callable[[bytes], object]
    ) -> Query:
        return Query(
            name,
            call("/tempo/api/metrics/query_range", parse, q=traceql, step="60s"),
            call("/select/logsql/stats_query_range", parse, query=logsql, step="60s"),
        )

    return [
        Query(
            "Trace by ID",
            Call(f"/tempo/api/traces/{trace_id}", {}, count_spans),
            Call(f"/select/jaeger/api/traces/{trace_id}", {}, count_spans),
        ),
        by_service("Newest traces of a service", ""),
        by_service(
            "Errors of a service", " && status = error", tags='{"error":"true"}'
        ),
        by_service(
            "Slow spans of a service", " && duration > 250ms", minDuration="250ms"
        ),
        by_user("Traces of a user", "user-4711"),
        by_user("Attribute with no matches", "nobody"),
        metric(
            "Spans by service",
            "{} | count_over_time() by (resource.service.name)",
            '{"resource_attr:service.name"!=""} | stats by ("resource_attr:service.name") count() spans',
            sum_series,
        ),
        metric(
            "Errors by route",
            "{ status = error } | count_over_time() by (span.http.route)",
            'status_code:=2 | stats by ("span_attr:http.route") count() spans',
            sum_series,
        ),
        # The servers approximate quantiles differently, so only the number of series is compared.
        metric(
            "p99 of a service by span name",
            f"{{ {CART_SPANS} }} | quantile_over_time(duration, .99) by (name)",
            '{"resource_attr:service.name"="cart"} | stats by (name) quantile(0.99, duration) duration',
            count_items,
        ),
        Query(
            "List of services",
            call("/tempo/api/v2/search/tag/resource.service.name/values", count_items),
            Call("/select/jaeger/api/services", {}, count_items),
        ),
    ]
