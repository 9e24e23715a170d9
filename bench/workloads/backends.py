"""Starts Tricord and its peers, sends OTLP requests to them, and measures ingestion."""

import contextlib
import http.client
import shutil
import statistics
import time
import urllib.request
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple, dataclass, field
from functools import partial
from pathlib import Path

from bench.servers import Server, start, start_tricord

CONNECTIONS = 4
# Timeout for a write including its retries, for a compaction, and for a shutdown.
TIMEOUT_S = 600
RETRY_BACKOFF_S = 0.1
# Self-monitoring would add its own logs and spans to the measurements.
REPLAY_FLAGS = ["--own-telemetry=false", "--retention=0"]


@dataclass
class Backend:
    """A Tricord build, or one of VictoriaMetrics, VictoriaLogs and VictoriaTraces."""

    name: str
    binary: str
    is_tricord: bool
    flags: list[str] = field(default_factory=list)
    # Overrides the subdirectory that counts as disk usage.
    storage_dir: str = ""

    def clear(self, directory: Path) -> None:
        """Deletes the backend's data."""
        shutil.rmtree(directory / self.name, ignore_errors=True)

    def start(
        self, directory: Path, tricord_flags: Sequence[str] = ()
    ) -> contextlib.AbstractContextManager[Server]:
        """Starts a server on the backend's own subdirectory of `directory`."""
        home = directory / self.name
        home.mkdir(exist_ok=True)
        if self.is_tricord:
            return start_tricord(self.binary, home, [*tricord_flags, *self.flags])
        command = [self.binary, f"-storageDataPath={home}/data", "-retentionPeriod=10y"]
        command += self.flags
        return start(command, "-httpListenAddr", "/health", home / "server.log")

    def send(self, server: Server, signal: str, writes: list[tuple[str, bytes]]) -> int:
        """Sends (tenant, body) pairs concurrently and in order, and returns the number of retries."""
        prefix = "" if self.is_tricord else "/insert/opentelemetry"
        pending = iter(writes)

        def run_client(_index: int) -> int:
            with contextlib.closing(connect(server)) as connection:
                path = f"{prefix}/v1/{signal}"
                return sum(write(connection, path, *pair) for pair in pending)

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            return sum(pool.map(run_client, range(CONNECTIONS)))

    def flush_and_compact(self, server: Server) -> None:
        if self.is_tricord:
            for action in ["flush", "merge"]:
                url = f"{server.url}/api/v1/admin/{action}"
                urllib.request.urlopen(url, b"", TIMEOUT_S).close()
            return
        server.get("/internal/force_flush")
        server.get("/internal/force_merge")
        # The merge runs in the background, and only the log reports its end.
        deadline = time.monotonic() + TIMEOUT_S
        while "has been successfully finished" not in server.log.read_text():
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name} did not finish the forced merge")
            time.sleep(0.05)

    def disk_bytes(self, directory: Path) -> int:
        """Returns the size of the stored data. Tricord's WAL and cluster metadata do not count by default."""
        default = "tricord/store" if self.is_tricord else "data"
        root = directory / self.name / (self.storage_dir or default)
        files = [path for path in root.rglob("*") if path.is_file()]
        return sum(
            path.stat().st_size
            for path in files
            if not path.is_relative_to(root / "log")
        )


def connect(server: Server) -> http.client.HTTPConnection:
    address = server.url.removeprefix("http://")
    return http.client.HTTPConnection(address, timeout=TIMEOUT_S)


def write(
    connection: http.client.HTTPConnection,
    path: str,
    tenant: str,
    body: bytes,
    content_type: str = "application/x-protobuf",
) -> int:
    """Sends one request until the server accepts all of it, and returns the number of retries."""
    headers = {"Content-Type": content_type}
    if tenant:
        headers["X-Scope-OrgID"] = tenant
    deadline, retries = time.monotonic() + TIMEOUT_S, 0
    while time.monotonic() < deadline:
        try:
            connection.request("POST", path, body, headers)
            response = connection.getresponse()
            content = response.read()
        except (BrokenPipeError, ConnectionResetError):
            # An overloaded server may close the connection without reading the body.
            connection.close()
        else:
            # Any other content is a partial success with rejected records or a warning.
            if response.status in (200, 204) and content in (b"", b"\n\0"):
                return retries
            if response.status not in (429, 503):
                raise RuntimeError(f"{path}: {response.status} {content[:500]!r}")
        retries += 1
        time.sleep(RETRY_BACKOFF_S)
    raise TimeoutError(f"{path}: the write was rejected {retries} times")


@dataclass
class Ingestion:
    """The cost of ingesting a load. All but `wall_s` and `acknowledged_cpu_s` include the flush and compaction."""

    wall_s: float
    acknowledged_cpu_s: float
    cpu_s: float
    peak_mib: float
    disk_bytes: float


def ingest(
    backend: Backend, directory: Path, send: Callable[[Server], object]
) -> Ingestion:
    backend.clear(directory)
    with backend.start(directory, REPLAY_FLAGS) as server:
        before_s = server.cpu_s()
        started = time.perf_counter()
        send(server)
        wall_s = time.perf_counter() - started
        acknowledged_s = server.cpu_s() - before_s
        backend.flush_and_compact(server)
        cpu_s, peak_mib = server.cpu_s() - before_s, server.peak_mib()
        server.process.terminate()
        server.process.wait(TIMEOUT_S)
    return Ingestion(
        wall_s, acknowledged_s, cpu_s, peak_mib, backend.disk_bytes(directory)
    )


def measure_ingestion(
    backends: list[Backend],
    directory: Path,
    signal: str,
    bodies: list[bytes],
    rounds: int,
) -> list[Ingestion]:
    """Returns each backend's medians. The data of the last round stays on disk."""
    writes = [("default", body) for body in bodies]

    def run_round(backend: Backend) -> tuple[float, ...]:
        send = partial(backend.send, signal=signal, writes=writes)
        return astuple(ingest(backend, directory, send))

    results = [[run_round(backend) for backend in backends] for _ in range(rounds)]
    return [Ingestion(*map(statistics.median, zip(*runs))) for runs in zip(*results)]
