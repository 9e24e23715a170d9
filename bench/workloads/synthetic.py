"""Parts `logs` and `traces`: writes a generated load to each backend, and times the same queries on all.

By default, the queries run while writes continue, and the servers flush only on their own schedules. The peers make
writes searchable after a delay, so results are compared after the last write.
"""

import argparse
import contextlib
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from bench.servers import Server
from bench.workloads.backends import REPLAY_FLAGS, Backend, connect, ingest
from bench.workloads.grafana import GrafanaBackend
from bench.workloads.queries import Call, Query, time_calls
from bench.workloads.recording import HOUR_S
from bench.workloads.report import Table, progress
from bench.workloads.synthetic_load import (
    Load,
    LoadSpec,
    WriteTarget,
    generate,
    generate_continuation,
    keep_writing,
)
from bench.workloads.synthetic_queries import build_log_queries, build_trace_queries

# CPU time per query is averaged over this many consecutive runs, or as many as fit in the duration.
MAX_CPU_RUNS = 20
MAX_CPU_RUNS_DURATION_S = 4
# Traces exclude the WAL, which keeps spans until span metrics are derived from them.
TRICORD_STORAGE_DIRS = {"logs": "tricord", "traces": "tricord/store/rocks"}
# Bytes of log lines or spans per request at full speed. The sizes are typical of log agents and collectors.
REQUEST_SIZES = {"logs": 1_000_000, "traces": 4_000}
# Duration of real-time writes before the first query, in which the servers finish processing the history.
WARMUP_DURATION_S = 10
# Maximum time for all servers to make the last write searchable.
VISIBILITY_TIMEOUT_S = 15
VISIBILITY_POLL_INTERVAL_S = 0.5


def generate_history(signal: str, sources: int, args: argparse.Namespace) -> Load:
    size = args.megabytes * 10**6 if signal == "logs" else args.trace_spans
    end_s = int(time.time()) // 60 * 60
    start_s = end_s - (args.hours if signal == "logs" else 1) * HOUR_S

    spec = LoadSpec(signal, size, REQUEST_SIZES[signal], sources, start_s, end_s)
    return generate(spec, args)


def build_queries(load: Load, end_s: float) -> list[Query]:
    build = build_log_queries if load.spec.signal == "logs" else build_trace_queries
    return build(load.spec.start_s, int(end_s), load.trace_ids[0])


def measure_round(backend: Backend, directory: Path, load: Load) -> dict[str, float]:
    """Writes the load to a new server, and returns the figures by name."""
    latencies_ms: list[float] = []

    def send(server: Server) -> None:
        target = WriteTarget(backend, server, load.spec.signal)
        latencies_ms.extend(target.write_load(load))

    result = ingest(backend, directory, send)

    if load.spec.signal == "logs":
        unit = "GB"
        amount = load.text_bytes / 1e9
        figures = {
            "Bytes per line on disk": result.disk_bytes / load.records,
            "MB/s": load.text_bytes / 1e6 / result.wall_s,
        }
    else:
        unit = "million spans"
        amount = load.records / 1e6
        figures = {
            "Bytes per span on disk": result.disk_bytes / load.records,
            "Spans/s": load.records / result.wall_s,
        }

    latencies_ms.sort()
    return figures | {
        f"CPU-s per {unit}, until acknowledged": result.acknowledged_cpu_s / amount,
        f"CPU-s per {unit}, until flushed": result.cpu_s / amount,
        "Peak memory, MiB": result.peak_mib,
        "p50 write latency, ms": statistics.median(latencies_ms),
        "p99 write latency, ms": latencies_ms[round((len(latencies_ms) - 1) * 0.99)],
    }


def select_call(query: Query, backend: Backend) -> Call:
    if isinstance(backend, GrafanaBackend):
        return replace(query.tricord, path=query.tricord.path.removeprefix("/tempo"))
    return query.tricord if backend.is_tricord else query.peer


def measure_cpu_ms(server: Server, call: Call) -> float:
    deadline = time.monotonic() + MAX_CPU_RUNS_DURATION_S
    before_s = server.cpu_s()
    runs = 0

    with contextlib.closing(connect(server)) as connection:
        while runs < MAX_CPU_RUNS and time.monotonic() < deadline:
            call.fetch(connection)
            runs += 1
    return (server.cpu_s() - before_s) * 1000 / runs


def measure_concurrent_ms(server: Server, call: Call, runs: int, clients: int) -> float:
    """Returns the median wall time while all clients repeat the call."""

    def run_client(_index: int) -> float:
        medians, _ = time_calls([server], [call], runs)
        return medians[0]

    with ThreadPoolExecutor(clients) as pool:
        return statistics.median(pool.map(run_client, range(clients)))


def time_query(
    table: Table, servers: list[Server], query: Query, args: argparse.Namespace
) -> None:
    """Adds the wall time and the CPU time."""
    calls = [select_call(query, backend) for backend in table.backends]
    if args.query_clients == 1:
        medians, _ = time_calls(servers, calls, args.query_runs)
    else:
        medians = [
            measure_concurrent_ms(server, call, args.query_runs, args.query_clients)
            for server, call in zip(servers, calls)
        ]

    table.add(f"{query.name}, ms", medians)
    table.add(f"{query.name}, CPU ms", list(map(measure_cpu_ms, servers, calls)))


def fetch_result(server: Server, call: Call) -> object:
    with contextlib.closing(connect(server)) as connection:
        return call.parse(call.fetch(connection))


def compare_results(table: Table, servers: list[Server], queries: list[Query]) -> None:
    """Reports the results that still differ from the first server's after the visibility timeout."""
    deadline = time.monotonic() + VISIBILITY_TIMEOUT_S

    for query in queries:
        expected = fetch_result(servers[0], query.tricord)
        for backend, server in zip(table.backends[1:], servers[1:]):
            call = select_call(query, backend)
            result = fetch_result(server, call)
            while result != expected and time.monotonic() < deadline:
                time.sleep(VISIBILITY_POLL_INTERVAL_S)
                result = fetch_result(server, call)

            if result != expected:
                progress(
                    f"{query.name}: {backend.name} returned {result!s:.500}, and Tricord {expected!s:.500}"
                )
                table.wrong_results.append(f"{query.name} differs from {backend.name}")


def query_flushed(
    table: Table, servers: list[Server], load: Load, args: argparse.Namespace
) -> None:
    queries = build_queries(load, load.spec.end_s)
    for query in queries:
        time_query(table, servers, query, args)

    compare_results(table, servers, queries)


def query_during_writes(
    table: Table, servers: list[Server], load: Load, args: argparse.Namespace
) -> None:
    """Writes the load to empty servers, and continues it in real time during the queries."""
    targets = [
        WriteTarget(backend, server, load.spec.signal)
        for backend, server in zip(table.backends, servers)
    ]
    for target in targets:
        target.write_load(load)

    with keep_writing(targets, generate_continuation(load.spec, args)):
        time.sleep(WARMUP_DURATION_S)
        for index in range(len(build_queries(load, time.time()))):
            # Rebuild each query, so that its range includes the newest data.
            time_query(table, servers, build_queries(load, time.time())[index], args)

    table.add(
        "Peak memory with queries, MiB", [server.peak_mib() for server in servers]
    )
    compare_results(table, servers, build_queries(load, time.time()))


def configure(backend: Backend, signal: str) -> Backend:
    if backend.is_tricord:
        return replace(backend, storage_dir=TRICORD_STORAGE_DIRS[signal])
    if backend.name == "VictoriaLogs":
        # By default, VictoriaLogs stores the fields of JSON lines instead of the original lines.
        return replace(backend, flags=["-loki.disableMessageParsing"])
    if backend.name == "Loki":
        # The other directories hold caches and a WAL of already flushed data.
        return replace(backend, storage_dir="data/chunks")
    return backend


def run(
    backends: list[Backend],
    signal: str,
    sources: int,
    directory: Path,
    args: argparse.Namespace,
) -> Table:
    """Measures one load, which has `sources` streams or services."""
    backends = [configure(backend, signal) for backend in backends]
    load = generate_history(signal, sources, args)
    if signal == "logs":
        table = Table(f"{load.records:,} lines in {sources:,} streams", backends)
    else:
        table = Table(f"{load.records:,} spans of {sources:,} services", backends)

    results: list[list[dict[str, float]]] = [[] for _ in backends]
    for number in range(args.rounds):
        # A different server goes first in each round.
        for position in range(len(backends)):
            index = (number + position) % len(backends)
            results[index].append(measure_round(backends[index], directory, load))
    table.add_medians(results)

    if not args.flushed:
        for backend in backends:
            backend.clear(directory)

    with contextlib.ExitStack() as stack:
        servers = [
            stack.enter_context(backend.start(directory, REPLAY_FLAGS))
            for backend in backends
        ]
        run_queries = query_flushed if args.flushed else query_during_writes
        run_queries(table, servers, load, args)
    return table
