"""Benchmarks Tricord's SQL against its own LogQL and TraceQL, and against DuckDB reading Parquet.

    python -m bench.sql.run --tricord BINARY [--spans 1000000] [--dir DIRECTORY] [--only REGEX]

The script starts its own server. With --dir, it keeps the data, and later runs with the same --spans skip loading.
The exit status is 1 if a query fails or two results differ.
"""

import argparse
import contextlib
import hashlib
import json
import os
import re
import statistics
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

sys.path.append(
    str(Path(__file__).resolve().parents[2] / "integration/clients/sql_differential")
)

import duckdb
from sql_client import (
    SECOND_NS,
    HttpError,
    Row,
    Server,
    arrow_rows,
    connect_duckdb,
    find_difference,
    format_time,
)

from bench.servers import start_tricord
from bench.sql.dataset import (
    DURATION_S,
    LOGS,
    SPANS_PER_TRACE,
    write_parquet,
    write_requests,
)

FLAGS = ["--own-telemetry=false", "--querier-span-metrics-enabled=false"]
CONCURRENT_WRITES = 3
TRACE_JOIN_TARGET_MS = 200

# (name, whether the query is selective, query)
ANALYTICAL_QUERIES = [
    (
        "latency_by_operation",
        False,
        "SELECT service_name, name, count(*), avg(duration_ns), max(duration_ns) FROM spans GROUP BY 1, 2",
    ),
    (
        "errors_by_route",
        False,
        "SELECT attributes->>'http.route', count(*), count(*) FILTER (WHERE status = 'error') FROM spans GROUP BY 1",
    ),
    (
        "spans_per_minute",
        False,
        "SELECT date_trunc('minute', time), kind, count(*) FROM spans GROUP BY 1, 2",
    ),
    (
        "slowest_spans",
        False,
        "SELECT duration_ns, trace_id, span_id FROM spans ORDER BY duration_ns DESC, trace_id, span_id LIMIT 10",
    ),
    (
        "users_by_service",
        False,
        "SELECT service_name, count(DISTINCT attributes->>'user.id') FROM spans GROUP BY 1",
    ),
    (
        "busiest_traces",
        False,
        "SELECT trace_id, sum(duration_ns) AS total FROM spans GROUP BY 1 ORDER BY total DESC, trace_id LIMIT 10",
    ),
    (
        "one_trace",
        True,
        "SELECT span_id, name, duration_ns FROM spans WHERE trace_id = '{trace}'",
    ),
    (
        "one_user",
        True,
        "SELECT trace_id, span_id FROM spans WHERE (attributes->>'user.id') = 'user-000042'",
    ),
    (
        "errors_of_a_service",
        True,
        "SELECT name, count(*), avg(duration_ns) FROM spans WHERE service_name = 'service-7' AND status = 'error' GROUP BY 1",
    ),
    (
        "five_minutes_of_a_route",
        True,
        (
            "SELECT service_name, count(*), max(duration_ns) FROM spans WHERE time >= '{middle}' AND time < '{after_middle}' "
            "AND (attributes->>'http.route') = '/api/route-7' GROUP BY 1"
        ),
    ),
]
TRACE_JOIN = """
SELECT s.span_id, s.name, l.line FROM spans s LEFT JOIN logs l ON l.trace_id = s.trace_id AND l.span_id = s.span_id
WHERE s.trace_id = '{trace}'
"""

# Takes the number of the repetition.
Runner = Callable[[int], list[Row]]


@dataclass
class Comparison:
    """A SQL query and the peer that must return the same rows."""

    name: str
    sql: Runner
    peer_name: str
    peer: Runner
    # The limit for the ratio of the medians. None means that the peer only checks the result.
    max_ratio: float | None


@contextlib.contextmanager
def start_server(binary: str, directory: Path, flags: list[str]) -> Iterator[Server]:
    """Runs a single process, and shuts it down gracefully so that a later run has no WAL to replay."""
    role = ["all", f"--data-dir={directory}/data", f"--parent-pid={os.getpid()}"]
    with start_tricord(binary, directory, [*role, *FLAGS, *flags]) as server:
        yield Server(server.url, server.url, "benchmark")
        server.process.terminate()
        server.process.wait()


def load(server: Server, database: duckdb.DuckDBPyConnection) -> None:
    """Sends all spans and logs, then flushes and compacts them."""
    pending: deque[Future[None]] = deque()
    with ThreadPoolExecutor(CONCURRENT_WRITES) as pool:
        for path, body in write_requests(database):
            if len(pending) == CONCURRENT_WRITES:
                pending.popleft().result()
            pending.append(pool.submit(server.write, path, body))
        for write in pending:
            write.result()
    server.admin("merge")


def comparisons(
    server: Server, database: duckdb.DuckDBPyConnection, spans: int, start_s: int
) -> Iterator[Comparison]:
    """Returns all comparisons. Each repetition uses another trace, so that no cache holds it."""
    first_s, last_s = start_s - 60, start_s + DURATION_S + 60
    middle_ns = (start_s + DURATION_S // 2) * SECOND_NS

    def bind(query: str, repetition: int) -> str:
        number = (repetition + 1) * 104_729 % (spans // SPANS_PER_TRACE)
        trace = hashlib.md5(str(number).encode(), usedforsecurity=False).hexdigest()
        return query.format(
            trace=trace,
            middle=format_time(middle_ns),
            after_middle=format_time(middle_ns + 300 * SECOND_NS),
        )

    def sql(query: str, repetition: int) -> list[Row]:
        return server.sql(bind(query, repetition)).rows

    def duck(query: str, repetition: int) -> list[Row]:
        flat = re.sub(r"attributes->>'([^']+)'", r'"\1"', bind(query, repetition))
        return arrow_rows(database.sql(flat).to_arrow_table())

    def logql(line_filter: str, _repetition: int) -> list[Row]:
        query = f'sum by (service_name) (count_over_time({{service_name=~".+"}} {line_filter} [{last_s - first_s}s]))'
        body = server.get("/loki/api/v1/query", query=query, time=last_s, nocache=1)
        result = json.loads(body)["data"]["result"]
        return [
            [series["metric"]["service_name"], int(series["value"][1])]
            for series in result
        ]

    def traceql(query: str, _repetition: int) -> list[Row]:
        result = json.loads(
            server.get(
                "/tempo/api/metrics/query",
                q=query,
                start=first_s,
                end=last_s,
                nocache=1,
            )
        )["series"]
        return [
            [series["labels"][0]["value"]["stringValue"], int(series["value"])]
            for series in result
        ]

    for name, query, line_filter in [
        ("count_logs", "SELECT service_name, count(*) FROM logs GROUP BY 1", ""),
        (
            "count_matching_logs",
            "SELECT service_name, count(*) FROM logs WHERE line LIKE '%timeout%' GROUP BY 1",
            '|= "timeout"',
        ),
    ]:
        yield Comparison(
            name, partial(sql, query), "LogQL", partial(logql, line_filter), 2
        )
    for name, query, peer in [
        (
            "count_spans",
            "SELECT service_name, count(*) FROM spans GROUP BY 1",
            "{} | count_over_time() by (resource.service.name)",
        ),
        (
            "count_server_spans",
            "SELECT attributes->>'http.route', count(*) FROM spans WHERE kind = 'server' GROUP BY 1",
            "{ kind = server } | count_over_time() by (span.http.route)",
        ),
    ]:
        yield Comparison(
            name, partial(sql, query), "TraceQL", partial(traceql, peer), 2
        )
    yield Comparison(
        "trace_with_logs",
        partial(sql, TRACE_JOIN),
        "DuckDB",
        partial(duck, TRACE_JOIN),
        None,
    )
    for name, is_selective, query in ANALYTICAL_QUERIES:
        yield Comparison(
            name,
            partial(sql, query),
            "DuckDB",
            partial(duck, query),
            1 if is_selective else 2,
        )


def measure(comparison: Comparison, repetitions: int) -> str:
    """Runs both sides alternately after one warm-up, and returns the cells of the table row."""
    sql_ms, peer_ms = [], []
    for repetition in range(repetitions + 1):
        results = []
        for run, durations_ms in [(comparison.peer, peer_ms), (comparison.sql, sql_ms)]:
            start = time.perf_counter()
            results.append(run(repetition))
            durations_ms.append((time.perf_counter() - start) * 1000)
        if difference := find_difference(results[1], results[0], is_ordered=False):
            raise ValueError(f"the results differ: {difference}")
    sql, peer = statistics.median(sql_ms[1:]), statistics.median(peer_ms[1:])
    if comparison.max_ratio is None:
        return f"{sql:.1f} | | | | {TRACE_JOIN_TARGET_MS} ms | {'yes' if sql <= TRACE_JOIN_TARGET_MS else 'no'}"
    is_met = "yes" if sql <= peer * comparison.max_ratio else "no"
    return f"{sql:.1f} | {comparison.peer_name} | {peer:.1f} | {sql / peer:.2f} | {comparison.max_ratio} | {is_met}"


def run(options: argparse.Namespace, directory: Path) -> bool:
    """Loads the data if necessary, prints the table, and returns whether all results agree."""
    parquet, marker, threads = (
        directory / "spans.parquet",
        directory / "loaded.json",
        len(os.sched_getaffinity(0)),
    )
    if (directory / "data").exists() and not marker.exists():
        raise SystemExit(f"an earlier run did not finish loading; delete {directory}")
    database = connect_duckdb()
    database.execute(
        f"SET threads = {threads}; SET parquet_metadata_cache = true; SET enable_progress_bar = false"
    )
    directory.mkdir(parents=True, exist_ok=True)
    started = time.monotonic()
    if marker.exists():
        start_s = json.loads(marker.read_text())["start_s"]
    else:
        start_s = int(time.time()) // 3600 * 3600 - DURATION_S - 3600
        write_parquet(database, parquet, options.spans, start_s)
    database.read_parquet(str(parquet)).create_view("spans")
    database.execute(f"CREATE VIEW logs AS {LOGS}")
    is_correct = True
    with start_server(options.tricord, directory, options.flag) as server:
        if not marker.exists():
            load(server, database)
            marker.write_text(json.dumps({"start_s": start_s}))
            print(
                f"Generated and loaded the data in {time.monotonic() - started:.0f} s."
            )
        print(
            f"{options.spans:,} spans, {threads} threads, medians of {options.repetitions} runs\n"
        )
        print(
            "| Query | SQL, ms | Peer | Peer, ms | Ratio | Target | Met |\n|---|---|---|---|---|---|---|"
        )
        for comparison in comparisons(server, database, options.spans, start_s):
            if re.search(options.only, comparison.name):
                try:
                    cells = measure(comparison, options.repetitions)
                except (HttpError, ValueError) as error:
                    cells, is_correct = f"failed: {error}", False
                print(f"| {comparison.name} | {cells} |", flush=True)
    return is_correct


def main() -> None:
    """Runs the benchmark with the options on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--tricord", required=True, help="the binary")
    parser.add_argument(
        "--spans",
        type=int,
        default=10_000_000,
        help="number of spans; every fifth has a log line",
    )
    parser.add_argument(
        "--dir", type=Path, help="directory in which the data is kept for later runs"
    )
    parser.add_argument(
        "--only", default="", help="regular expression for the names of the queries"
    )
    parser.add_argument("--repetitions", type=int, default=5)
    parser.add_argument(
        "--flag",
        action="append",
        default=[],
        help="a server flag, as in --flag=--shards=16",
    )
    options = parser.parse_args()
    if options.spans < SPANS_PER_TRACE or options.repetitions < 1:
        parser.error(
            f"--spans must be at least {SPANS_PER_TRACE}, and --repetitions at least 1"
        )
    with (
        contextlib.nullcontext(options.dir)
        if options.dir
        else tempfile.TemporaryDirectory() as parent
    ):
        is_correct = run(options, Path(parent) / f"spans-{options.spans}")
    sys.exit(0 if is_correct else 1)


if __name__ == "__main__":
    main()
