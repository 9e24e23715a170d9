"""Starts the servers of the Python benchmarks on loopback ports, and reads their resource usage."""

import contextlib
import json
import os
import socket
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

START_TIMEOUT_S = 300

_assigned_ports: set[int] = set()


@dataclass
class Server:
    """A running process with an HTTP API."""

    process: subprocess.Popen[bytes]
    url: str
    log: Path
    # The monotonic time at which the process was started.
    started_s: float = field(default_factory=time.monotonic)

    def cpu_s(self) -> float:
        """Returns the user and system CPU time since the start."""
        # Linux's ID of a process's CPU clock, as from clock_getcpuclockid(3). The 10 ms ticks in /proc are too
        # coarse for an idle server.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def peak_mib(self) -> float:
        """Returns the peak resident set size, including mapped files."""
        return self._status_mib("VmHWM")

    def rss_mib(self) -> float:
        """Returns the current resident set size, including mapped files."""
        return self._status_mib("VmRSS")

    def anonymous_mib(self) -> float:
        """Returns the current resident set size without mapped files, whose eviction can hide a leak."""
        return self._status_mib("RssAnon")

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.process.pid}/fd"))

    def threads(self) -> int:
        return len(os.listdir(f"/proc/{self.process.pid}/task"))

    def _status_mib(self, field: str) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) / 1024

    def get(self, path: str) -> bytes:
        with urllib.request.urlopen(self.url + path, timeout=120) as response:
            return response.read()

    def post(
        self, path: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> bytes:
        """Sends JSON, unless the request has its own headers."""
        headers = headers or {"Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, body, headers)
        with urllib.request.urlopen(request, timeout=120) as response:
            return response.read()

    def value(self, query: str, time_s: float) -> float:
        """Runs an instant PromQL query that has at most one result."""
        parameters = urllib.parse.urlencode({"query": query, "time": time_s})
        result = json.loads(self.get(f"/api/v1/query?{parameters}"))["data"]["result"]
        return float(result[0]["value"][1]) if result else 0.0


def free_address() -> str:
    """Returns an address that no earlier call has returned, because its server may not be listening yet."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        if port not in _assigned_ports:
            _assigned_ports.add(port)
            return f"127.0.0.1:{port}"


def start(
    command: list[str], listen_flag: str, ready_path: str, log: Path
) -> contextlib.AbstractContextManager[Server]:
    """Runs a server on a free port until the context ends."""
    address = free_address()
    return start_at([*command, f"{listen_flag}={address}"], address, ready_path, log)


@contextlib.contextmanager
def start_at(
    command: list[str],
    address: str,
    ready_path: str,
    log: Path,
    variables: dict[str, str] | None = None,
) -> Iterator[Server]:
    """Runs a server that is configured to listen on `address` until the context ends."""
    # Settings in the caller's environment would change the measurements.
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("TRICORD_")
    }
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, stdout=output, stderr=output, env=environment | (variables or {})
        )
    server = Server(process, f"http://{address}", log)
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                server.get(ready_path)
                break
            except OSError:
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(log.read_text()) from None
                time.sleep(0.01)
        yield server
    finally:
        process.kill()
        process.wait()


def reject_development_build(binary: str) -> None:
    """Exits if the binary is only partly optimized, unless ALLOW_DEV_BUILD is 1."""
    version = subprocess.check_output([binary, "--version"], stderr=subprocess.STDOUT)
    if b"development build" in version and os.environ.get("ALLOW_DEV_BUILD") != "1":
        raise SystemExit(f"{binary} is a development build; run make build")


def start_tricord(
    binary: str, directory: Path, flags: list[str]
) -> contextlib.AbstractContextManager[Server]:
    reject_development_build(binary)

    listeners = ["--rpc-listen", "--otlp-grpc-listen", "--otlp-http-listen"]
    command = [binary, *flags]
    given = {flag.split("=")[0] for flag in flags}
    if "--data-dir" not in given:
        command.append(f"--data-dir={directory}/tricord")
    command += [f"{flag}={free_address()}" for flag in listeners if flag not in given]
    return start(command, "--http-listen", "/health/ready", directory / "tricord.log")
