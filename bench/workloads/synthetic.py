"""Parts `logs` and `traces`: writes a load from `tricord-bench generate` to each backend, and times the same queries on all."""

import argparse
import contextlib
import json
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from bench.servers import Server
from bench.workloads.backends import REPLAY_FLAGS, Backend, connect, ingest, write
from bench.workloads.grafana import GrafanaBackend
from bench.workloads.queries import Call, Query, time_calls
from bench.workloads.recording import HOUR_S, SECOND_NS
from bench.workloads.report import Table, progress
from bench.workloads.synthetic_queries import build_log_queries, build_trace_queries

# CPU time per query is averaged over this many consecutive runs, or as many as fit in the duration.
MAX_CPU_RUNS = 20
MAX_CPU_RUNS_DURATION_S = 4
# Traces exclude the WAL, which keeps spans until span metrics are derived from them.
TRICORD_STORAGE_DIRS = {"logs": "tricord", "traces": "tricord/store/rocks"}
WRITE_PATHS = {"logs": "/loki/api/v1/push", "traces": "/v1/traces"}
VICTORIA_PREFIXES = {
    "VictoriaLogs": "/insert",
    "VictoriaTraces": "/insert/opentelemetry",
}


@dataclass
class Load:
    """The request bodies of each client, and the fields of `LoadSummary` in bench/src/generate.rs."""

    signal: str
    start_s: int
    end_s: int
    bodies_by_client: list[list[bytes]]
    records: int
    text_bytes: int
    trace_ids: list[str]


def generate(signal: str, sources: int, args: argparse.Namespace) -> Load:
    size = args.megabytes * 10**6 if signal == "logs" else args.trace_spans
    end_s = int(time.time()) // 60 * 60
    start_s = end_s - (args.hours if signal == "logs" else 1) * HOUR_S
    numbers = [size, sources, start_s * SECOND_NS, end_s * SECOND_NS]

    with tempfile.TemporaryDirectory(dir=args.dir) as output:
        command = [args.generator, "generate", signal, output, *map(str, numbers)]
        summary = json.loads(subprocess.check_output(command))
        bodies = [
            [file.read_bytes() for file in sorted(client.iterdir())]
            for client in Path(output).iterdir()
        ]
    return Load(signal, start_s, end_s, bodies, **summary)


def measure_round(backend: Backend, directory: Path, load: Load) -> dict[str, float]:
    """Writes the load to a new server, and returns the figures by name."""
    path = VICTORIA_PREFIXES.get(backend.name, "") + WRITE_PATHS[load.signal]
    latencies_ms: list[float] = []

    def run_client(server: Server, bodies: list[bytes]) -> None:
        with contextlib.closing(connect(server)) as connection:
            for body in bodies:
                started = time.perf_counter()
                # Send no tenant, because VictoriaLogs' Loki API expects a numeric ID.
                write(connection, path, "", body)
                latencies_ms.append((time.perf_counter() - started) * 1000)

    def send(server: Server) -> None:
        if isinstance(backend, GrafanaBackend) and load.signal == "traces":
            server = replace(server, url=backend.otlp_url)
        clients = len(load.bodies_by_client)
        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(run_client, [server] * clients, load.bodies_by_client))

    progress(f"{load.signal}: writing to {backend.name}")
    result = ingest(backend, directory, send)

    if load.signal == "logs":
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


def compare_query(table: Table, servers: list[Server], query: Query, runs: int) -> None:
    """Adds the wall time and the CPU time. The servers' results are compared with each other."""
    calls = [select_call(query, backend) for backend in table.backends]
    medians, results = time_calls(servers, calls, runs)

    name = query.name
    if any(result != results[0] for result in results):
        name += " (results differ)"
        for backend, result in zip(table.backends, results):
            progress(f"{name}: {backend.name} returned {result!s:.500}")

    table.add(f"{name}, ms", medians)
    table.add(f"{name}, CPU ms", list(map(measure_cpu_ms, servers, calls)))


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
    load = generate(signal, sources, args)
    if signal == "logs":
        table = Table(f"{load.records:,} lines in {sources:,} streams", backends)
        queries = build_log_queries(load.start_s, load.end_s, load.trace_ids[0])
    else:
        table = Table(f"{load.records:,} spans of {sources:,} services", backends)
        queries = build_trace_queries(load.start_s, load.end_s, load.trace_ids[0])

    results: list[list[dict[str, float]]] = [[] for _ in backends]
    for number in range(args.rounds):
        # A different server goes first in each round.
        for position in range(len(backends)):
            index = (number + position) % len(backends)
            results[index].append(measure_round(backends[index], directory, load))
    table.add_medians(results)

    with contextlib.ExitStack() as stack:
        servers = [
            stack.enter_context(backend.start(directory, REPLAY_FLAGS))
            for backend in backends
        ]
        for query in queries:
            compare_query(table, servers, query, args.query_runs)
    return table
