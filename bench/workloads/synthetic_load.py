"""Generates the loads of the parts `logs` and `traces`, and writes them at full speed or in real time."""

import argparse
import contextlib
import http.client
import itertools
import json
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from bench.servers import Server
from bench.workloads.backends import TIMEOUT_S, Backend, connect, write
from bench.workloads.grafana import GrafanaBackend
from bench.workloads.recording import SECOND_NS
from bench.workloads.report import progress

# The real-time load is generated in intervals of this length.
GENERATION_INTERVAL_S = 10
WRITE_PATHS = {"logs": "/loki/api/v1/push", "traces": "/v1/traces"}
VICTORIA_PREFIXES = {
    "VictoriaLogs": "/insert",
    "VictoriaTraces": "/insert/opentelemetry",
}


@dataclass
class LoadSpec:
    """The arguments of `tricord-bench generate`. Sizes are bytes of log lines or numbers of spans."""

    signal: str
    size: int
    request_size: int
    sources: int
    start_s: int
    end_s: int
    seed: int = 0


@dataclass
class Load:
    """The request bodies of each client, and the fields of `LoadSummary` in bench/src/generate.rs."""

    spec: LoadSpec
    bodies_by_client: list[list[bytes]]
    records: int
    text_bytes: int
    trace_ids: list[str]


@dataclass
class WriteTarget:
    """A server's write endpoint for one signal."""

    backend: Backend
    server: Server
    signal: str

    def connect(self) -> contextlib.closing[http.client.HTTPConnection]:
        server = self.server
        if isinstance(self.backend, GrafanaBackend) and self.signal == "traces":
            server = replace(server, url=self.backend.otlp_url)
        return contextlib.closing(connect(server))

    def write(self, connection: http.client.HTTPConnection, body: bytes) -> None:
        path = VICTORIA_PREFIXES.get(self.backend.name, "") + WRITE_PATHS[self.signal]
        # Send no tenant, because VictoriaLogs' Loki API expects a numeric ID.
        write(connection, path, "", body)

    def write_load(self, load: Load) -> list[float]:
        """Writes at full speed, and returns the latency of each request in milliseconds."""
        latencies_ms: list[float] = []

        def run_client(bodies: list[bytes]) -> None:
            with self.connect() as connection:
                for body in bodies:
                    started = time.perf_counter()
                    self.write(connection, body)
                    latencies_ms.append((time.perf_counter() - started) * 1000)

        progress(f"{self.signal}: writing to {self.backend.name}")
        with ThreadPoolExecutor(len(load.bodies_by_client)) as pool:
            list(pool.map(run_client, load.bodies_by_client))
        return latencies_ms


def generate(spec: LoadSpec, args: argparse.Namespace) -> Load:
    range_ns = [spec.start_s * SECOND_NS, spec.end_s * SECOND_NS]
    numbers = [spec.size, spec.request_size, spec.sources, *range_ns, spec.seed]

    with tempfile.TemporaryDirectory(dir=args.dir) as output:
        command = [args.generator, "generate", spec.signal, output, *map(str, numbers)]
        summary = json.loads(subprocess.check_output(command))
        bodies = [
            [file.read_bytes() for file in sorted(client.iterdir())]
            for client in Path(output).iterdir()
        ]
    return Load(spec, bodies, **summary)


def generate_continuation(
    history: LoadSpec, args: argparse.Namespace
) -> Iterator[tuple[float, bytes]]:
    """Yields the due time and the body of each request that follows `history`, at the same data rate."""
    size_per_s = history.size / (history.end_s - history.start_s)

    for seed in itertools.count(1):
        end_s = history.end_s + seed * GENERATION_INTERVAL_S
        spec = replace(
            history,
            size=round(size_per_s * GENERATION_INTERVAL_S),
            request_size=round(size_per_s / args.writes_per_second),
            start_s=end_s - GENERATION_INTERVAL_S,
            end_s=end_s,
            seed=seed,
        )

        load = generate(spec, args)
        if not load.records:
            raise ValueError("the load is too small to continue in real time")

        yield from sorted(
            (spec.start_s + GENERATION_INTERVAL_S * number / len(bodies), body)
            for bodies in load.bodies_by_client
            for number, body in enumerate(bodies, 1)
        )


@contextlib.contextmanager
def keep_writing(
    targets: list[WriteTarget], requests: Iterator[tuple[float, bytes]]
) -> Iterator[None]:
    """Sends each request when it is due, until the context ends. All targets then have the same data.

    The context starts after the overdue requests have been sent.
    """
    is_current = threading.Event()
    should_stop = threading.Event()
    delays_s: list[float] = []

    def run_writer() -> None:
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(target.connect()) for target in targets]
            for due_s, body in requests:
                if due_s > time.time():
                    is_current.set()
                if should_stop.wait(due_s - time.time()):
                    return

                for target, connection in zip(targets, connections):
                    target.write(connection, body)
                if is_current.is_set():
                    delays_s.append(time.time() - due_s)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(run_writer)
        writer.add_done_callback(lambda _: is_current.set())
        try:
            if not is_current.wait(TIMEOUT_S):
                raise TimeoutError("writes did not catch up; lower --writes-per-second")
            if not writer.done():
                yield
        finally:
            should_stop.set()
            writer.result()

    delay_s = max(delays_s, default=0)
    progress(f"sent {len(delays_s)} writes in real time, at most {delay_s:.1f} s late")
