"""Starts Tricord and its peers at their default settings, writes to them, and reads their resource usage."""

import contextlib
import http.client
import shutil
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.servers import Server, start, start_tricord

CONNECTIONS = 4
# Timeout for a write including its retries, for a compaction, and for a shutdown.
TIMEOUT_S = 600
RETRY_BACKOFF_S = 0.1
POLL_INTERVAL_S = 0.05
# For measurements of stored sizes alone, to which self-monitoring would add its own data.
STORAGE_FLAGS = ["--own-telemetry=false", "--retention=0"]

TRICORD_WRITE_PATHS = {
    "metrics": "/api/v1/write",
    "logs": "/loki/api/v1/push",
    "traces": "/v1/traces",
}
VICTORIA_WRITE_PATHS = {
    "metrics": "/api/v1/write",
    # VictoriaLogs splits JSON lines into fields, and the sender names the field with the message.
    "logs": "/insert/loki/api/v1/push?_msg_field=msg",
    "traces": "/insert/opentelemetry/v1/traces",
}
PROTOBUF = {"Content-Type": "application/x-protobuf"}
REMOTE_WRITE = PROTOBUF | {"Content-Encoding": "snappy"}


@dataclass
class Backend:
    """A build of Tricord, or the Victoria servers, which are one process per signal."""

    name: str
    # The binary that stores each signal.
    binaries: dict[str, str]
    is_tricord: bool

    @contextlib.contextmanager
    def start(
        self,
        directory: Path,
        signals: Sequence[str] = ("metrics",),
        tricord_flags: Sequence[str] = (),
        keep_data: bool = False,
    ) -> Iterator["Deployment"]:
        """Runs the servers in the backend's own subdirectory until the context ends."""
        home = directory / self.name
        if not keep_data:
            shutil.rmtree(home, ignore_errors=True)
            home.mkdir()

        if self.is_tricord:
            binary = self.binaries["metrics"]
            with start_tricord(binary, home, list(tricord_flags)) as server:
                yield Deployment(self, home, dict.fromkeys(signals, server), [server])
            return

        with contextlib.ExitStack() as stack:
            servers = {}
            for signal in signals:
                command = [self.binaries[signal], f"-storageDataPath={home / signal}"]
                log = home / f"{signal}.log"
                server = start(command, "-httpListenAddr", "/health", log)
                servers[signal] = stack.enter_context(server)
            yield Deployment(self, home, servers, list(servers.values()))


@dataclass
class Deployment:
    """The running servers of a backend. Resource usage is the sum over its processes."""

    backend: Backend
    home: Path
    servers: dict[str, Server]
    processes: list[Server]

    def cpu_s(self) -> float:
        return sum(server.cpu_s() for server in self.processes)

    def peak_mib(self) -> float:
        return sum(server.peak_mib() for server in self.processes)

    def reset_peak_memory(self) -> None:
        for server in self.processes:
            Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")

    def tenant_headers(self, tenant: int) -> dict[str, str]:
        if self.backend.is_tricord:
            return {"X-Scope-OrgID": f"tenant-{tenant}" if tenant else "default"}
        return {"AccountID": str(tenant)}

    def write(
        self,
        connection: http.client.HTTPConnection,
        signal: str,
        tenant: int,
        body: bytes,
    ) -> float:
        """Sends a request until it is accepted, and returns its latency in milliseconds."""
        paths = TRICORD_WRITE_PATHS if self.backend.is_tricord else VICTORIA_WRITE_PATHS
        headers = REMOTE_WRITE if signal == "metrics" else PROTOBUF

        started = time.perf_counter()
        write(connection, paths[signal], headers | self.tenant_headers(tenant), body)
        return (time.perf_counter() - started) * 1000

    def flush(self) -> None:
        for server in self.processes:
            if self.backend.is_tricord:
                run_admin_action(server, "flush")
            else:
                server.post("/internal/force_flush")

    def compact(self) -> None:
        for server in self.processes:
            if self.backend.is_tricord:
                run_admin_action(server, "merge")
            else:
                force_merge(server)

    def stop(self) -> int:
        """Shuts the servers down, and returns the bytes that they store, without WAL and caches."""
        for server in self.processes:
            server.process.terminate()
            server.process.wait(TIMEOUT_S)

        if self.backend.is_tricord:
            patterns = ["tricord/store/rocks/**/*"]
        else:
            patterns = [f"*/{name}/**/*" for name in ["data", "indexdb", "partitions"]]
        paths = [path for pattern in patterns for path in self.home.glob(pattern)]
        return sum(path.stat().st_size for path in paths if path.is_file())


@dataclass
class Settings:
    """The inputs of every part."""

    tricord: Backend
    peer: Backend
    generator: str
    # An empty temporary directory.
    directory: Path
    recording: Path | None
    # Whether to shrink the loads and durations, which tests the benchmark but measures nothing.
    is_quick: bool

    def pick(self, full: int, quick: int) -> int:
        return quick if self.is_quick else full


def run_admin_action(server: Server, action: str) -> None:
    url = f"{server.url}/api/v1/admin/{action}"
    urllib.request.urlopen(url, b"", TIMEOUT_S).close()


def wait_until(condition: Callable[[], bool], description: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timeout while waiting for {description}")
        time.sleep(POLL_INTERVAL_S)


def force_merge(server: Server) -> None:
    """Compacts the data of a Victoria server, whose API returns before the work is done."""

    def is_idle() -> bool:
        time.sleep(RETRY_BACKOFF_S)
        lines = server.get("/metrics").decode().splitlines()
        merges = [line for line in lines if "_active_merges" in line]
        return all(line.endswith(" 0") for line in merges)

    # A forced merge skips the parts that are already being merged, and only the log reports its end.
    wait_until(is_idle, "background merges")
    server.post("/internal/force_merge")
    wait_until(lambda: "successfully finished" in server.log.read_text(), "the merge")


def connect(server: Server) -> contextlib.closing[http.client.HTTPConnection]:
    address = server.url.removeprefix("http://")
    return contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S))


def write(
    connection: http.client.HTTPConnection,
    path: str,
    headers: dict[str, str],
    body: bytes,
) -> None:
    """Sends one request until the server accepts all of it."""
    deadline = time.monotonic() + TIMEOUT_S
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
                return
            if response.status not in (429, 503):
                raise RuntimeError(f"{path}: {response.status} {content[:500]!r}")
        time.sleep(RETRY_BACKOFF_S)
    raise TimeoutError(f"{path}: the write was rejected for {TIMEOUT_S} seconds")
