"""Part `cold`: moves a month of metrics, logs and traces to MinIO, queries it, and rebuilds a cluster from a backup.

MinIO and its proxy share the machine with Tricord, so transfer rates are not limited by a network. The data set has few
shards, so that its objects have a realistic size.
"""

import contextlib
import json
import shutil
import statistics
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bench.retention import cold_data
from bench.retention.downsampling import DAY_S, DAYS, generate_days
from bench.retention.object_storage import StorageProxy, start_object_storage
from bench.servers import Server, free_address, start_tricord
from bench.workloads.report import format_number, format_table, progress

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
TIMEOUT_S = 120
# A data node deletes replaced files in the background, every two seconds.
SETTLE_S = 6
# Leaves the default ports to a developer's own local cluster.
CLUSTER_BASE_PORT = 17700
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


def build_queries(start_s: int) -> list[Query]:
    def range_url(path: str, days: int, **parameters: Any) -> str:
        period = {"start": start_s, "end": start_s + days * DAY_S}
        return f"{path}?{urllib.parse.urlencode(parameters | period)}&nocache=1"

    trace = cold_data.trace_id(start_s + DAYS // 2 * DAY_S, 1234)
    rate = "sum(rate(requests_total[1h]))"
    errors = '{service_name="payment"} |= "upstream timeout"'
    logs = "/loki/api/v1/query_range"
    return [
        Query("Trace by ID", f"/tempo/api/traces/{trace}"),
        Query(
            f"`{rate}`, {DAYS} days",
            range_url("/api/v1/query_range", DAYS, query=rate, step=3600),
        ),
        Query("Log search, 1 day", range_url(logs, 1, query=errors, limit=1000)),
        Query(
            f"Log search, {DAYS} days", range_url(logs, DAYS, query=errors, limit=1000)
        ),
    ]


def read_metric(server: Server, name: str) -> float:
    """Returns the sum of a metric's series."""
    lines = server.get("/metrics").decode().splitlines()
    series = [line for line in lines if line.startswith((f"{name} ", f"{name}{{"))]
    if not series:
        raise RuntimeError(f"no {name} in /metrics")
    return sum(float(line.split()[-1]) for line in series)


def wait_until(condition: Callable[[], bool], description: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timeout while waiting for {description}")
        time.sleep(0.05)


def print_table(header: list[str], rows: list[list[str]]) -> None:
    print(format_table(header, rows), flush=True)


@dataclass
class ColdBenchmark:
    tricord: Path
    directory: Path
    proxy: StorageProxy
    start_s: int
    queries: list[Query]

    def start(self, *flags: str) -> contextlib.AbstractContextManager[Server]:
        all_flags = [*FLAGS, f"--shards={SHARDS}", *flags]
        return start_tricord(str(self.tricord), self.directory, all_flags)

    def start_uncached(self, *flags: str) -> contextlib.AbstractContextManager[Server]:
        cache = self.directory / "tricord/store/cold-cache"
        shutil.rmtree(cache, ignore_errors=True)
        return self.start("--cold-storage=s3://first", *flags)

    def measure_local(self) -> float:
        """Writes the data set, measures the queries, and returns the size of the compacted data."""
        with self.start() as server:
            for day, samples in enumerate(generate_days(self.start_s)):
                server.post("/api/v1/import", samples)
                for path, body in cold_data.generate_writes(self.start_s + day * DAY_S):
                    server.post(path, body)
            server.post("/api/v1/admin/merge")
            for query in self.queries:
                query.latencies_ms.append(query.measure_cached(server))
            counts = [
                f"{read_metric(server, f'tricord_querier_class_{kind}'):,.0f}"
                for kind in ["samples", "log_records", "spans"]
            ]
            print(
                f"{DAYS} days in {SHARDS} shards: {counts[0]} samples, "
                f"{counts[1]} log lines and {counts[2]} spans.\n"
            )
            return read_metric(server, "tricord_querier_disk_bytes")

    def measure_upload(self, replica_bytes: float) -> None:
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
            "Bucket divided by one replica (target: at most 1.1)": bucket_bytes
            / replica_bytes,
            "Left on local disk without the cache, MB": local_bytes / MB,
            "Left on local disk, % of the bucket": 100 * local_bytes / bucket_bytes,
            "Objects": objects,
            "PUT requests": counts["PUT"],
            "GET requests to verify and install, with one replica": counts["GET"],
            "PUT requests per GB": counts["PUT"] * 1e9 / bucket_bytes,
            "GET requests per GB": counts["GET"] * 1e9 / bucket_bytes,
            "Upload without a rate limit, MB/s": bucket_bytes / MB / elapsed_s,
        }
        print_table(
            ["Tiering", "Result"], [[k, format_number(v)] for k, v in rows.items()]
        )

    def measure_cold_query(self, query: Query) -> list[str]:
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
        values = [*query.latencies_ms, cached_ms, *requests]
        return [query.name, *map(format_number, values)]

    def measure_rebuild(self) -> None:
        """Takes two backups, and restores the second one into a new cluster with another bucket."""
        backups, rows = self.directory / "backups", []

        def run_step(name: str, *arguments: str) -> None:
            self.proxy.take_counts()
            started = time.perf_counter()
            subprocess.run(
                [self.tricord, "cluster", *arguments], check=True, stdout=sys.stderr
            )
            elapsed_s, counts = time.perf_counter() - started, self.proxy.take_counts()
            values = [elapsed_s, counts["GET bytes"] / MB, counts["PUT bytes"] / MB]
            rows.append([name, *map(format_number, values)])

        self.proxy.latency_s, rpc = LATENCIES_MS[-1] / 1000, free_address()
        with self.start_uncached(f"--rpc-listen={rpc}"):
            for name in ["First backup", "Second backup"]:
                run_step(name, "backup", f"--into={backups}", f"--metadata={rpc}")
        started = time.perf_counter()
        with start_cluster(self.tricord, self.directory / "cluster") as (
            metadata,
            server,
        ):
            rows.append(
                [
                    "Start three data nodes",
                    format_number(time.perf_counter() - started),
                    "",
                    "",
                ]
            )
            run_step(
                "Restore", "restore", f"--from={backups}", f"--metadata={metadata}"
            )
            for query in self.queries:
                query.measure(server)
        title = f"Rebuild, with {LATENCIES_MS[-1]} ms of latency"
        print_table([title, "Time, s", "Downloaded, MB", "Uploaded, MB"], rows)


@contextlib.contextmanager
def start_cluster(tricord: Path, directory: Path) -> Iterator[tuple[str, Server]]:
    """Runs a local cluster with the second bucket, and yields its metadata address and its proxy."""
    options = ["--metadata=1", f"--shards={SHARDS}", f"--data-dir={directory}"]
    options.append(f"--base-port={CLUSTER_BASE_PORT}")
    command = [tricord, "local-cluster", *options, "--", *FLAGS]
    log, listing = directory.with_suffix(".log"), directory / "cluster.json"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [*command, "--cold-storage=s3://second"], stdout=output, stderr=output
        )
    try:
        wait_until(
            lambda: listing.exists() or process.poll() is not None, "the cluster"
        )
        if not listing.exists():
            raise RuntimeError(log.read_text())
        members = {member["role"]: member for member in json.loads(listing.read_text())}
        proxy = Server(process, f"http://{members['proxy']['http']}", log)
        yield members["metadata"]["rpc"], proxy
    finally:
        process.terminate()
        process.wait()


def run(tricord: Path, directory: Path) -> None:
    """Prints the size of the cold tier, the cost of queries, and the time to rebuild a cluster."""
    start_s = (int(time.time()) // DAY_S - DAYS - 8) * DAY_S
    queries = build_queries(start_s)
    with start_object_storage(directory, ["first", "second"]) as proxy:
        benchmark = ColdBenchmark(tricord, directory, proxy, start_s, queries)
        progress("cold: writing the data set")
        benchmark.measure_upload(benchmark.measure_local())
        header = ["Query", "Local, ms"]
        header += [f"Cold with {latency} ms of latency, ms" for latency in LATENCIES_MS]
        header += ["Cached, ms", "GETs", "Downloaded, MB", "GETs when repeated"]
        print_table(header, [benchmark.measure_cold_query(query) for query in queries])
        benchmark.measure_rebuild()
