"""Benchmarks Tricord's SQL against ClickHouse, on the same spans and logs and while writes continue.

    python -m bench.sql.run --tricord BINARY [--spans 1000000] [--recent] [--dir DIRECTORY] [--only REGEX]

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
from pathlib import Path

sys.path.append(
    str(Path(__file__).resolve().parents[2] / "integration/clients/sql_differential")
)

from sql_client import (
    SECOND_NS,
    HttpError,
    Row,
    Server,
    connect_duckdb,
    find_difference,
    format_time,
)

from bench.servers import start_tricord
from bench.sql.clickhouse import ClickHouse
from bench.sql.dataset import SPANS_PER_TRACE, write_parquet, write_requests
from bench.sql.queries import QUERIES, Query

CONCURRENT_WRITES = 3
HISTORY_S = 6 * 3600
RECENT_HISTORY_S = 20 * 60
LIVE_SPANS_PER_SECOND = 1000
# The data that is written during the run is at least this much newer than the loaded data.
GAP_S = 120


@dataclass
class Benchmark:
    """Both databases, and the data that they hold."""

    tricord: Server
    clickhouse: ClickHouse
    directory: Path
    spans: int
    times_s: range
    last_write_s: int = 0

    def write(self, numbers: range, times_s: range) -> None:
        """Sends the same spans and logs to both databases."""
        database = connect_duckdb()
        database.execute("SET enable_progress_bar = false")
        write_parquet(database, self.directory, numbers, times_s)

        pending: deque[Future[None]] = deque()
        with ThreadPoolExecutor(CONCURRENT_WRITES) as pool:
            for path, body in write_requests(database):
                if len(pending) == CONCURRENT_WRITES:
                    pending.popleft().result()
                pending.append(pool.submit(self.tricord.write, path, body))
            for write in pending:
                write.result()

        for table in ("spans", "logs"):
            self.clickhouse.insert(table, self.directory / f"{table}.parquet")

    def continue_writing(self) -> None:
        """Writes the newest second's data, if it is due. It runs between queries, because generating it takes a core."""
        now_s = int(time.time())
        if now_s > self.last_write_s:
            self.last_write_s = now_s
            first = self.spans + (now_s - self.times_s.stop) * LIVE_SPANS_PER_SECOND
            self.write(
                range(first, first + LIVE_SPANS_PER_SECOND), range(now_s - 1, now_s)
            )

    def bind(self, query: str, repetition: int, time_range: Callable[..., str]) -> str:
        """Fills in a query. Each repetition has other constants, so that no cache holds its result."""
        number = (repetition + 1) * 104_729 % (self.spans // SPANS_PER_TRACE)
        middle_s = self.times_s[len(self.times_s) // 2] + repetition
        return query.format(
            trace=hashlib.md5(str(number).encode(), usedforsecurity=False).hexdigest(),
            user=f"user-{number % 100_000:06}",
            range=time_range(self.times_s.start, self.times_s.stop + 1 + repetition),
            five_minutes=time_range(middle_s, middle_s + 300),
        )

    def measure(self, query: Query, repetitions: int) -> tuple[float, float]:
        """Runs both sides alternately after one warm-up, and returns their median times in milliseconds."""
        tricord_ms: list[float] = []
        clickhouse_ms: list[float] = []
        for repetition in range(repetitions + 1):
            self.continue_writing()
            peer_query = self.bind(query.clickhouse, repetition, clickhouse_range)
            if "FROM logs" in peer_query:
                peer_query = peer_query.replace("Timestamp >=", "TimestampTime >=")
                peer_query = peer_query.replace("Timestamp <", "TimestampTime <")
            expected = timed(self.clickhouse.query, peer_query, clickhouse_ms)

            sql = self.bind(query.sql, repetition, tricord_range)
            rows = timed(lambda sql: self.tricord.sql(sql).rows, sql, tricord_ms)

            if not query.is_exact:
                rows, expected = [[len(rows)]], [[len(expected)]]
            if difference := find_difference(rows, expected, is_ordered=False):
                raise ValueError(f"the results differ: {difference}")
        return statistics.median(tricord_ms[1:]), statistics.median(clickhouse_ms[1:])


def tricord_range(start_s: int, end_s: int) -> str:
    """Returns the condition for a time range."""
    start, end = (format_time(time_s * SECOND_NS) for time_s in (start_s, end_s))
    return f"time >= '{start}' AND time < '{end}'"


def clickhouse_range(start_s: int, end_s: int) -> str:
    """Returns the condition for a time range."""
    return f"Timestamp >= toDateTime({start_s}) AND Timestamp < toDateTime({end_s})"


def timed(
    run: Callable[[str], list[Row]], query: str, durations_ms: list[float]
) -> list[Row]:
    """Runs a query, and appends its duration."""
    start = time.perf_counter()
    rows = run(query)
    durations_ms.append((time.perf_counter() - start) * 1000)
    return rows


@contextlib.contextmanager
def start_server(binary: str, directory: Path, flags: list[str]) -> Iterator[Server]:
    """Runs a single process, and shuts it down gracefully so that a later run has no WAL to replay."""
    role = ["all", f"--data-dir={directory}/data", f"--parent-pid={os.getpid()}"]
    with start_tricord(binary, directory, [*role, *flags]) as server:
        yield Server(server.url, server.url, "benchmark")
        server.process.terminate()
        server.process.wait()


def print_table(benchmark: Benchmark, options: argparse.Namespace) -> bool:
    """Measures the selected queries, and returns whether all results agree."""
    print("| Query | Tricord, ms | ClickHouse, ms | Ratio |\n|---|---|---|---|")
    queries = [query for query in QUERIES if re.search(options.only, query.name)]
    ratios = []
    for query in queries:
        try:
            tricord_ms, peer_ms = benchmark.measure(query, options.repetitions)
            ratios.append(tricord_ms / peer_ms)
            cells = f"{tricord_ms:.1f} | {peer_ms:.1f} | {ratios[-1]:.2f}"
        except (HttpError, ValueError) as error:
            cells = f"failed: {error}"
        print(f"| {query.name} | {cells} |", flush=True)

    if ratios:
        print(
            f"\nRatio: median {statistics.median(ratios):.2f}, worst {max(ratios):.2f}"
        )
    return len(ratios) == len(queries)


def run(options: argparse.Namespace, directory: Path) -> bool:
    """Loads the data if necessary, prints the table, and returns whether all results agree."""
    marker = directory / "loaded.json"
    if (directory / "data").exists() and not marker.exists():
        raise SystemExit(f"an earlier run did not finish loading; delete {directory}")
    directory.mkdir(parents=True, exist_ok=True)

    end_s = int(time.time()) - GAP_S
    history_s = RECENT_HISTORY_S if options.recent else HISTORY_S
    bounds_s = (
        json.loads(marker.read_text())
        if marker.exists()
        else [end_s - history_s, end_s]
    )

    with start_server(options.tricord, directory, options.flag) as server:
        clickhouse = ClickHouse(directory / "clickhouse")
        benchmark = Benchmark(
            server, clickhouse, directory, options.spans, range(*bounds_s)
        )
        if not marker.exists():
            benchmark.write(range(options.spans), benchmark.times_s)
            clickhouse.merge()
            if not options.recent:
                server.admin("merge")
            marker.write_text(json.dumps(bounds_s))

        print(f"{options.spans:,} spans, medians of {options.repetitions} runs\n")
        return print_table(benchmark, options)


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
        "--recent",
        action="store_true",
        help="put the data into the last 20 minutes instead of 6 hours, and do not flush it",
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
    if options.spans < SPANS_PER_TRACE or not 1 <= options.repetitions < GAP_S - 2:
        parser.error(
            f"--spans must be at least {SPANS_PER_TRACE}, and --repetitions from 1 to {GAP_S - 3}"
        )
    with (
        contextlib.nullcontext(options.dir)
        if options.dir
        else tempfile.TemporaryDirectory() as parent
    ):
        name = f"{'recent' if options.recent else 'spans'}-{options.spans}"
        is_correct = run(options, Path(parent) / name)
    sys.exit(0 if is_correct else 1)


if __name__ == "__main__":
    main()
