"""Part `cold`: moves a month of metrics, logs and traces to MinIO, and queries it.

MinIO and its proxy share the machine with Tricord, so transfer rates are not limited by a network. The data set has few
shards, so that its objects have a realistic size.
"""

import contextlib
import shutil
import statistics
import time
import urllib.parse
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bench.servers import Server, start_tricord
from bench.workloads import cold_data
from bench.workloads.backends import Settings, wait_until
from bench.workloads.cold_data import DAY_S, generate_days
from bench.workloads.object_storage import StorageProxy, start_object_storage
from bench.workloads.report import Table

SHARDS = 2
FLAGS = [
    "--retention=90d",
    "--own-telemetry=false",
    "--querier-span-metrics-enabled=false",
    "--querier-merge-bytes-per-s=0",
    "--proxy-hedge-after=0",
]
LATENCIES_MS = [0, 50]
# Each uncached run needs a restart.
UNCACHED_RUNS = 3
CACHED_RUNS = 11
# A data node deletes replaced files in the background, every two seconds.
SETTLE_S = 6
MB = 1e6


@dataclass
class Query:
    name: str
    url: str
    # The response from local data, which all other responses must equal.
    expected: bytes = b""
    latencies_ms: list[float] = field(default_factory=list)

    def measure(self, server: Server) -> float:
        """Returns the latency in milliseconds."""
        started = time.perf_counter()
        response = server.get(self.url)
        elapsed_ms = (time.perf_counter() - started) * 1000
        self.expected = self.expected or response
        if response != self.expected:
            raise RuntimeError(f"{self.name}: the response has changed")
        return elapsed_ms

    def measure_cached(self, server: Server) -> float:
        return statistics.median(self.measure(server) for _ in range(CACHED_RUNS))


def build_queries(start_s: int, total_days: int) -> list[Query]:
    def range_url(path: str, days: int, **parameters: Any) -> str:
        period = {"start": start_s, "end": start_s + days * DAY_S}
        return f"{path}?{urllib.parse.urlencode(parameters | period)}&nocache=1"

    trace = cold_data.trace_id(start_s + total_days // 2 * DAY_S, 1234)
    rate = "sum(rate(requests_total[1h]))"
    errors = '{service_name="payment"} |= "upstream timeout"'
    logs = "/loki/api/v1/query_range"
    return [
        Query("Trace by ID", f"/tempo/api/traces/{trace}"),
        Query(
            f"`{rate}`, {total_days} days",
            range_url("/api/v1/query_range", total_days, query=rate, step=3600),
        ),
        Query("Log search, 1 day", range_url(logs, 1, query=errors, limit=1000)),
        Query(
            f"Log search, {total_days} days",
            range_url(logs, total_days, query=errors, limit=1000),
        ),
    ]


def read_metric(server: Server, name: str) -> float:
    """Returns the sum of a metric's series."""
    lines = server.get("/metrics").decode().splitlines()
    series = [line for line in lines if line.startswith((f"{name} ", f"{name}{{"))]
    if not series:
        raise RuntimeError(f"no {name} in /metrics")
    return sum(float(line.split()[-1]) for line in series)


@dataclass
class ColdBenchmark:
    tricord: str
    directory: Path
    proxy: StorageProxy
    start_s: int
    days: int
    queries: list[Query]

    def start(self, *flags: str) -> contextlib.AbstractContextManager[Server]:
        all_flags = [*FLAGS, f"--shards={SHARDS}", *flags]
        return start_tricord(self.tricord, self.directory, all_flags)

    def start_uncached(self, *flags: str) -> contextlib.AbstractContextManager[Server]:
        cache = self.directory / "tricord/store/cold-cache"
        shutil.rmtree(cache, ignore_errors=True)
        return self.start("--cold-storage=s3://first", *flags)

    def measure_local(self) -> float:
        """Writes the data set, measures the queries, and returns the size of the compacted data."""
        with self.start() as server:
            for day, samples in enumerate(generate_days(self.start_s, self.days)):
                server.post("/api/v1/import", samples)
                for path, body in cold_data.generate_writes(self.start_s + day * DAY_S):
                    server.post(path, body)
            server.post("/api/v1/admin/merge")
            for query in self.queries:
                query.latencies_ms.append(query.measure_cached(server))
            return read_metric(server, "tricord_querier_disk_bytes")

    def measure_upload(self, replica_bytes: float) -> Table:
        with self.start_uncached() as server:
            started = time.perf_counter()
            server.post("/api/v1/admin/merge")
            wait_until(
                lambda: read_metric(server, "tricord_cold_moving_days") == 0,
                "the upload",
            )
            elapsed_s, counts = time.perf_counter() - started, self.proxy.take_counts()
            time.sleep(SETTLE_S)
            # The page descriptors count as local bytes only after a flush.
            server.post("/api/v1/admin/merge")
            bucket_bytes = read_metric(server, "tricord_cold_bytes")
            objects = read_metric(server, "tricord_cold_objects")
            local_bytes = read_metric(server, "tricord_querier_disk_bytes")
        rows = {
            "One replica on local disk, MB": replica_bytes / MB,
            "Bucket, MB": bucket_bytes / MB,
            "Bucket divided by one replica": bucket_bytes / replica_bytes,
            "Left on local disk without the cache, MB": local_bytes / MB,
            "Left on local disk, % of the bucket": 100 * local_bytes / bucket_bytes,
            "Objects": objects,
            "PUT requests": counts["PUT"],
            "GET requests to verify and install, with one replica": counts["GET"],
            "PUT requests per GB": counts["PUT"] * 1e9 / bucket_bytes,
            "GET requests per GB": counts["GET"] * 1e9 / bucket_bytes,
            "Upload without a rate limit, MB/s": bucket_bytes / MB / elapsed_s,
        }
        table = Table("Tiering", ["Result"])
        table.add_columns([rows])
        return table

    def measure_cold_query(self, query: Query) -> list[float]:
        """Returns the query's row of the table."""
        for latency_ms in LATENCIES_MS:
            self.proxy.latency_s, uncached_ms = latency_ms / 1000, []
            for _ in range(UNCACHED_RUNS):
                with self.start_uncached() as server:
                    self.proxy.take_counts()
                    uncached_ms.append(query.measure(server))
                    uncached = self.proxy.take_counts()
                    cached_ms = query.measure_cached(server)
                    cached = self.proxy.take_counts()
            query.latencies_ms.append(statistics.median(uncached_ms))
        requests = [uncached["GET"], uncached["GET bytes"] / MB, cached["GET"]]
        return [*query.latencies_ms, cached_ms, *requests]


def run(settings: Settings) -> list[Table]:
    days = settings.pick(30, 2)
    start_s = (int(time.time()) // DAY_S - days - 8) * DAY_S
    queries = build_queries(start_s, days)

    columns = ["Local, ms"]
    columns += [f"Uncached with {ms} ms per request, ms" for ms in LATENCIES_MS]
    columns += ["Cached, ms", "GETs", "Downloaded, MB", "GETs when repeated"]
    table = Table("Query", columns)

    with start_object_storage(settings.directory, ["first"]) as proxy:
        binary = settings.tricord.binaries["metrics"]
        benchmark = ColdBenchmark(
            binary, settings.directory, proxy, start_s, days, queries
        )
        tiering = benchmark.measure_upload(benchmark.measure_local())
        for query in queries:
            table.rows[query.name] = benchmark.measure_cold_query(query)
    return [tiering, table]
