"""Part `federation`: measures the latency that an entry point adds to its slowest member.

All servers share one machine, so the members of a federated query compete for its processors. The column "All members
at once" shows that cost: it is the time for the same query sent directly to all members in parallel.
"""

import contextlib
import http.client
import json
import statistics
import time
import urllib.parse
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.servers import Server, start_tricord
from bench.workloads.backends import REPLAY_FLAGS, connect
from bench.workloads.report import format_table, progress

MEMBERS = ["asia", "eu", "us"]
# The data of each member.
SERVICES = 10
SERIES = 1000
LINES = 50_000
TRACES = 20_000
RANGE_S = 3600
SAMPLE_INTERVAL_S = 30
WARMUP_RUNS = 3
RUNS = 31
TARGET_MS = 10
# Every member has one span of this trace.
SHARED_TRACE_ID = "ab" * 16


@dataclass
class Query:
    name: str
    path: str
    parameters: dict[str, str | int]
    # Reduces a response to a number, which must equal `expected` at the entry point.
    measure: Callable[[Any], float]
    expected: float

    def url(self) -> str:
        return f"{self.path}?{urllib.parse.urlencode(self.parameters)}&nocache=1"


def count_series(body: Any) -> int:
    return len(body["data"]["result"])


def count_lines(body: Any) -> int:
    return sum(len(stream["values"]) for stream in body["data"]["result"])


def sum_values(body: Any) -> float:
    return sum(float(series["value"][1]) for series in body["data"]["result"])


def count_spans(body: Any) -> int:
    resources = body["trace"]["resourceSpans"]
    return sum(len(scope["spans"]) for r in resources for scope in r["scopeSpans"])


def build_queries(end_s: int) -> list[Query]:
    period = {"start": end_s - RANGE_S, "end": end_s}
    streams = '{service_name=~".+"}'
    return [
        Query(
            "PromQL `count`, instant",
            "/api/v1/query",
            {"query": "count(requests_total)", "time": end_s},
            sum_values,
            len(MEMBERS) * SERIES,
        ),
        Query(
            "PromQL `sum by` of `rate`, 60 steps",
            "/api/v1/query_range",
            {"query": "sum by (job) (rate(requests_total[5m]))", "step": 60, **period},
            count_series,
            SERVICES,
        ),
        Query(
            "PromQL selector, 100 series per member, 60 steps",
            "/api/v1/query_range",
            {"query": 'requests_total{job="service-0"}', "step": 60, **period},
            count_series,
            len(MEMBERS) * SERIES // SERVICES,
        ),
        Query(
            "LogQL line filter, newest 100 lines",
            "/loki/api/v1/query_range",
            {"query": f'{streams} |= "status=500"', "limit": 100, **period},
            count_lines,
            100,
        ),
        Query(
            "LogQL `sum` of `count_over_time`, instant",
            "/loki/api/v1/query",
            {"query": f"sum(count_over_time({streams}[2h]))", "time": end_s},
            sum_values,
            len(MEMBERS) * LINES,
        ),
        Query(
            "TraceQL search, 20 traces",
            "/tempo/api/search",
            {"q": "{ duration > 90ms }", "limit": 20, **period},
            lambda body: len(body["traces"]),
            20,
        ),
        Query(
            "Trace by ID",
            f"/tempo/api/v2/traces/{SHARED_TRACE_ID}",
            {},
            count_spans,
            len(MEMBERS),
        ),
    ]


def generate_writes(member: int, end_s: int) -> Iterator[tuple[str, str, str]]:
    """Yields the path, content type and body of one member's writes."""
    start_s = end_s - RANGE_S

    def time_ns(index: int, total: int) -> int:
        return start_s * 10**9 + index * RANGE_S * 10**9 // total

    def span(index: int) -> dict[str, str]:
        number = member * TRACES + index + 1
        started = time_ns(index, TRACES)
        return {
            "traceId": f"{number:016x}" * 2 if index else SHARED_TRACE_ID,
            "spanId": f"{number:016x}",
            "name": "GET /orders",
            "startTimeUnixNano": str(started),
            "endTimeUnixNano": str(started + (index % 100 + 1) * 10**6),
        }

    for service in range(SERVICES):
        name = f"service-{service}"
        samples = "".join(
            f'requests_total{{job="{name}",instance="{series}"}} {offset * series} {(start_s + offset) * 1000}\n'
            for series in range(service, SERIES, SERVICES)
            for offset in range(0, RANGE_S + 1, SAMPLE_INTERVAL_S)
        )
        yield "/api/v1/import/prometheus", "text/plain", samples
        values = [
            [str(time_ns(i, LINES)), f"order={i} status={200 if i % 49 else 500}"]
            for i in range(service, LINES, SERVICES)
        ]
        streams = [{"stream": {"service_name": name}, "values": values}]
        yield "/loki/api/v1/push", "application/json", json.dumps({"streams": streams})
        attribute = {"key": "service.name", "value": {"stringValue": name}}
        spans = [span(index) for index in range(service, TRACES, SERVICES)]
        batch = {
            "resource": {"attributes": [attribute]},
            "scopeSpans": [{"spans": spans}],
        }
        yield "/v1/traces", "application/json", json.dumps({"resourceSpans": [batch]})


def read_response(connection: http.client.HTTPConnection) -> bytes:
    response = connection.getresponse()
    body = response.read()
    missing = response.getheader("X-Tricord-Missing-Clusters")
    if response.status >= 300 or missing:
        raise RuntimeError(f"{response.status}, missing {missing}: {body[:500]!r}")
    return body


def time_query(connections: Sequence[http.client.HTTPConnection], url: str) -> float:
    """Sends a query on all connections at once, and returns the milliseconds until the last response."""
    started = time.perf_counter()
    for connection in connections:
        connection.request("GET", url)
    for connection in connections:
        read_response(connection)
    return 1000 * (time.perf_counter() - started)


def measure_query(query: Query, members: list[Server], entry: Server) -> list[str]:
    """Checks the federated result, and returns a row of the table."""
    url = query.url()
    actual = query.measure(json.loads(entry.get(url)))
    if actual != query.expected:
        raise RuntimeError(f"{query.name}: expected {query.expected}, got {actual}")
    with contextlib.ExitStack() as stack:
        *direct, federated = [
            stack.enter_context(contextlib.closing(connect(server)))
            for server in [*members, entry]
        ]
        targets = [*([connection] for connection in direct), direct, [federated]]
        # Alternating between the targets exposes all of them to the same background load.
        runs = [
            [time_query(target, url) for target in targets]
            for _ in range(WARMUP_RUNS + RUNS)
        ]
    *alone, parallel, total = map(statistics.median, zip(*runs[WARMUP_RUNS:]))
    times_ms = [max(alone), parallel, total, total - max(alone)]
    return [query.name, *(f"{value:.1f}" for value in times_ms), str(TARGET_MS)]


def write_federation_file(path: Path, members: list[Server]) -> None:
    entries = [
        {"name": name, "urls": [server.url], "tenants": {"default": "default"}}
        for name, server in zip(MEMBERS, members)
    ]
    path.write_text(json.dumps({"members": entries}))


def run(tricord: Path, directory: Path) -> None:
    with contextlib.ExitStack() as stack:

        def start(name: str, *flags: str) -> Server:
            home = directory / name
            home.mkdir(parents=True)
            server = start_tricord(str(tricord), home, [*REPLAY_FLAGS, *flags])
            return stack.enter_context(server)

        members = [start(name) for name in MEMBERS]
        file = directory / "federation.yaml"
        write_federation_file(file, members)
        entry = start("entry", f"--federation={file}")
        end_s = int(time.time()) // 60 * 60
        for index, server in enumerate(members):
            progress(f"loading member {MEMBERS[index]}")
            with contextlib.closing(connect(server)) as connection:
                for path, kind, body in generate_writes(index, end_s):
                    connection.request("POST", path, body, {"Content-Type": kind})
                    read_response(connection)
        rows = [measure_query(query, members, entry) for query in build_queries(end_s)]
    header = [
        f"Query over {len(MEMBERS)} members, median ms",
        "Slowest member",
        "All members at once",
        "Entry point",
        "Added to the slowest member",
        "Target",
    ]
    print(format_table(header, rows), end="")
