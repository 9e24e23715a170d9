"""Generates loads with `tricord-bench`, and writes them at full speed or in real time."""

import contextlib
import json
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path

from bench.workloads.backends import (
    CONNECTIONS,
    Deployment,
    Settings,
    connect,
    wait_until,
)

SECOND_NS = 10**9
SCRAPE_INTERVAL_S = 15
# Samples, bytes of log lines or spans per request at full speed, as from agents and collectors.
BULK_REQUEST_SIZES = {"metrics": 2000, "logs": 1_000_000, "traces": 4000}


@dataclass
class LoadSpec:
    """A load of one signal. Sizes and rates count samples, bytes of log lines, or spans."""

    signal: str
    # The number of series, streams or services.
    sources: int
    rate_per_s: float
    duration_s: int
    # Without a size, requests are as large as those of agents.
    request_size: int = 0
    # Requests go to the tenants in turn.
    tenants: int = 1
    # Seconds between the start of the history and the start of this load.
    offset_s: int = 0


@dataclass
class Load:
    """The request bodies of each client, and the fields of `LoadSummary` in bench/src/generate.rs."""

    spec: LoadSpec
    start_s: int
    bodies_by_client: list[list[bytes]]
    records: int
    text_bytes: int
    trace_ids: list[str]

    def tenant(self, client: int, index: int) -> int:
        return (index * len(self.bodies_by_client) + client) % self.spec.tenants


def scrape_spec(series: int, duration_s: int, offset_s: int = 0) -> LoadSpec:
    rate_per_s = series / SCRAPE_INTERVAL_S
    return LoadSpec("metrics", series, rate_per_s, duration_s, offset_s=offset_s)


def generate(settings: Settings, spec: LoadSpec, history_start_s: int) -> Load:
    start_s = history_start_s + spec.offset_s
    numbers = [
        round(spec.rate_per_s * spec.duration_s),
        spec.request_size or BULK_REQUEST_SIZES[spec.signal],
        spec.sources,
        start_s * SECOND_NS,
        (start_s + spec.duration_s) * SECOND_NS,
        # The seed continues the counters of metrics, and gives logs and spans new IDs.
        spec.offset_s // SCRAPE_INTERVAL_S,
    ]

    with tempfile.TemporaryDirectory(dir=settings.directory) as output:
        command = [settings.generator, "generate", spec.signal, output]
        summary = json.loads(subprocess.check_output([*command, *map(str, numbers)]))
        bodies = [
            [file.read_bytes() for file in sorted(client.iterdir())]
            for client in sorted(Path(output).iterdir())
        ]
    return Load(spec, start_s, bodies, **summary)


def generate_continuation(
    settings: Settings, history: Load, duration_s: int, writes_per_s: int
) -> Load:
    """Returns the load that follows `history` at the same data rate, in small requests."""
    spec = replace(
        history.spec,
        duration_s=duration_s,
        request_size=max(1, round(history.spec.rate_per_s / writes_per_s)),
        offset_s=history.spec.duration_s,
    )
    return generate(settings, spec, history.start_s)


def write_load(deployment: Deployment, load: Load) -> list[float]:
    """Writes at full speed, and returns the latency of each request in milliseconds."""
    signal = load.spec.signal

    def run_client(client: int) -> list[float]:
        with connect(deployment.servers[signal]) as connection:
            return [
                deployment.write(connection, signal, load.tenant(client, index), body)
                for index, body in enumerate(load.bodies_by_client[client])
            ]

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        clients = pool.map(run_client, range(len(load.bodies_by_client)))
        return [latency for latencies in clients for latency in latencies]


def schedule(load: Load) -> list[tuple[float, int, bytes]]:
    """Returns the due time, the tenant and the body of each request, evenly spaced and in time order."""
    requests = []
    for client, bodies in enumerate(load.bodies_by_client):
        interval_s = load.spec.duration_s / len(bodies)
        first_s = load.start_s + interval_s * (1 + client / len(load.bodies_by_client))
        requests += [
            (first_s + index * interval_s, load.tenant(client, index), body)
            for index, body in enumerate(bodies)
        ]
    return sorted(requests)


@dataclass
class LiveWriter:
    """Sends each request of a load to all deployments when it is due."""

    deployments: list[Deployment]
    load: Load
    # Whether the requests that were overdue at the start have been sent.
    is_current: bool = False
    # For each request, the latency of each deployment in milliseconds.
    latencies_ms: list[list[float]] = field(default_factory=list)

    def run(self, should_stop: threading.Event) -> None:
        signal = self.load.spec.signal
        with contextlib.ExitStack() as stack:
            connections = [
                stack.enter_context(connect(deployment.servers[signal]))
                for deployment in self.deployments
            ]

            for number, (due_s, tenant, body) in enumerate(schedule(self.load)):
                self.is_current |= due_s > time.time()
                if should_stop.wait(due_s - time.time()):
                    return

                # The second write shares the CPU with the work of the first, so the order alternates.
                order = [1, 0] if number % 2 else [0, 1]
                latencies_ms = [0.0, 0.0]
                for index in order:
                    write = self.deployments[index].write
                    latencies_ms[index] = write(
                        connections[index], signal, tenant, body
                    )
                self.latencies_ms.append(latencies_ms)
        raise TimeoutError("the generated load ended before the measurement")


@contextlib.contextmanager
def keep_writing(writers: list[LiveWriter]) -> Iterator[None]:
    """Catches up with the present, and then writes until the context ends. All deployments then have the same data."""
    should_stop = threading.Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        tasks = [pool.submit(writer.run, should_stop) for writer in writers]

        def is_ready() -> bool:
            for task in tasks:
                if task.done():
                    task.result()
            return all(writer.is_current for writer in writers)

        try:
            wait_until(is_ready, "the writes to catch up")
            yield
        finally:
            should_stop.set()

        for task in tasks:
            task.result()
