"""Part `sql`: compares SQL queries with ClickHouse, on the same spans and logs and while writes continue."""

import hashlib
import statistics
import sys
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.path.append(
    str(Path(__file__).resolve().parents[2] / "integration/clients/sql_differential")
)

from sql_client import (
    SECOND_NS,
    Row,
    Server,
    connect_duckdb,
    find_difference,
    format_time,
)

from bench.sql.clickhouse import ClickHouse
from bench.sql.dataset import SPANS_PER_TRACE, write_parquet, write_requests
from bench.sql.queries import QUERIES, Query
from bench.workloads.backends import Settings
from bench.workloads.report import Table

CONCURRENT_WRITES = 3
HISTORY_S = 6 * 3600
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
                raise ValueError(f"{query.name}: the results differ: {difference}")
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


def run(settings: Settings) -> list[Table]:
    """Loads and compacts the data, and times the queries."""
    spans = settings.pick(3_000_000, 20_000)
    end_s = int(time.time()) - GAP_S
    times_s = range(end_s - HISTORY_S, end_s)

    with settings.tricord.start(settings.directory, ["traces"]) as deployment:
        url = deployment.servers["traces"].url
        tricord = Server(url, url, "benchmark")
        clickhouse = ClickHouse(settings.directory / "clickhouse")
        benchmark = Benchmark(tricord, clickhouse, settings.directory, spans, times_s)

        benchmark.write(range(spans), times_s)
        clickhouse.merge()
        deployment.compact()

        [[version]] = clickhouse.query("SELECT version()")
        columns = ["Tricord", f"ClickHouse {version}"]
        title = f"Queries of {spans:,} spans, ms"
        table = Table(title, columns, is_comparison=True, has_queries=True)
        for query in QUERIES:
            name = query.name.replace("_", " ").capitalize()
            table.rows[name] = list(benchmark.measure(query, settings.pick(5, 1)))
        clickhouse.session.close()
    return [table]
