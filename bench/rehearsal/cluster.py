"""Operates Tricord's processes with the commands of the manual."""

import collections
import contextlib
import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bench.lab.network import Proxy, request
from bench.rehearsal.report import check, log, wait_for
from bench.rehearsal.settings import RPC_VARIABLES, connect
from bench.servers import Server, start_at

# In the order of a rolling upgrade.
ROLES = ["metadata", "querier", "ingester", "proxy"]
ALL_ROLES = "all"
COMMAND_TIMEOUT_S = 600
METRIC_LINE = re.compile(r"^(\w+)(?:\{.*\})? (\S+)$", re.MULTILINE)


def install(source: Path, directory: Path) -> Path:
    """Unpacks a tarball or copies a binary, and returns the path of the binary."""
    directory.mkdir()
    if not source.name.endswith(".tar.gz"):
        return Path(shutil.copy(source, directory / "tricord"))

    subprocess.run(
        ["tar", "-xf", source, "-C", directory, "--strip-components=1"], check=True
    )
    return directory / "tricord"


def run(binary: Path, *arguments: str) -> str:
    result = subprocess.run(
        [binary, *arguments],
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT_S,
        check=False,
    )
    if result.returncode:
        raise RuntimeError(
            f"tricord {' '.join(arguments)}: {result.stdout}{result.stderr}"
        )
    return result.stdout


@dataclass
class Process:
    """A restartable Tricord process. It listens on `port` and the next three ports."""

    role: str
    node: str
    port: int
    flags: list[str]
    # Additional environment variables.
    variables: dict[str, str] = field(default_factory=dict)
    # Set while the process is expected to run.
    server: Server | None = None
    starts: int = 0
    lifetime: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @property
    def name(self) -> str:
        return f"{self.role}-{self.node}"

    @property
    def rpc(self) -> str:
        return f"127.0.0.1:{self.port + 1}"

    def command(self, binary: Path) -> list[str]:
        role = [] if self.role == ALL_ROLES else [self.role]
        listeners = ["http", "rpc", "otlp-grpc", "otlp-http"]
        addresses = [
            f"--{listener}-listen=127.0.0.1:{port}"
            for port, listener in enumerate(listeners, self.port)
        ]
        return [str(binary), *role, f"--data-dir={self.name}", *addresses, *self.flags]

    def start(self, binary: Path) -> None:
        self.starts += 1
        output = Path(f"{self.name}.{self.starts}.log")
        address = f"127.0.0.1:{self.port}"
        variables = RPC_VARIABLES | self.variables
        server = start_at(
            self.command(binary), address, "/health/live", output, variables
        )
        self.server = self.lifetime.enter_context(server)

    def is_ready(self) -> bool:
        return request(("127.0.0.1", self.port), "/health/ready")[0] == 200

    def wait_until_ready(self) -> None:
        wait_for(f"{self.name} to be ready", self.is_ready, interval_s=0.2)

    def terminate(self) -> None:
        child = self.server.process
        self.server = None

        started = time.monotonic()
        child.terminate()
        check(
            child.wait(COMMAND_TIMEOUT_S) == 0,
            f"{self.name} exited with {child.returncode} after SIGTERM",
        )
        log(f"stopped {self.name} in {time.monotonic() - started:.0f} s")

    def kill(self) -> None:
        self.server = None
        self.lifetime.close()

    def read_metrics(self) -> dict[str, float]:
        """Returns the sum of each metric's series. A metric without series is 0."""
        text = connect(self.server.url, "operator").send("/metrics").decode()
        sums: dict[str, float] = collections.defaultdict(float)
        for name, value in METRIC_LINE.findall(text):
            sums[name] += float(value)
        return sums


class Cluster:
    """Three nodes with one process for each of `roles`, behind one load balancer for writes and one for queries."""

    def __init__(self, binary: Path, base_port: int, roles: list[str] = ROLES) -> None:
        self.binary = binary
        self.base_port = base_port
        self.balancers = {
            "proxy": Proxy(("127.0.0.1", base_port)),
            "ingester": Proxy(("127.0.0.1", base_port + 1)),
        }
        self.query_url = f"http://127.0.0.1:{base_port}"
        self.write_url = f"http://127.0.0.1:{base_port + 1}"

        self.processes: list[Process] = []
        for role in roles:
            for node in "123":
                self.add_process(role, node, ["--config=cluster.yaml"])

        self.metadata = "--metadata=" + ",".join(
            member.rpc for member in self.processes[:3]
        )
        for process in self.processes:
            process.flags.append(self.metadata)

    def add_process(self, role: str, node: str, flags: list[str]) -> Process:
        port = self.base_port + 10 * (len(self.processes) + 1)
        self.processes.append(Process(role, node, port, flags))
        return self.processes[-1]

    def running(self, *roles: str) -> list[Process]:
        return [
            process
            for process in self.processes
            if process.server and process.role in roles
        ]

    def start(self) -> None:
        for process in self.processes:
            process.start(self.binary)
        self.admin("init", "--replicas=3", "--min-insync=2", "--shards=8")

        self.wait_until_healthy()
        self.update_balancers()

    def close(self) -> None:
        for process in self.processes:
            process.kill()

    def update_balancers(self) -> None:
        for role, balancer in self.balancers.items():
            balancer.set_backends(
                [process.port for process in self.running(role, ALL_ROLES)]
            )

    def admin(self, *arguments: str) -> str:
        output = run(self.binary, "cluster", *arguments, self.metadata)
        log(f"tricord cluster {' '.join(arguments)}\n{output}")
        return output

    def status(self) -> dict[str, Any]:
        return json.loads(
            run(self.binary, "cluster", "status", "--json", self.metadata)
        )

    def wait_until_healthy(self) -> None:
        if not wait_for("a healthy cluster", lambda: self.status()["level"] == "ok"):
            self.admin("status")

    def check_processes(self) -> None:
        """Checks that no process has exited, panicked or mistaken another for a copy of the cluster."""
        for process in self.processes:
            check(
                not process.server or process.server.process.poll() is None,
                f"{process.name} has exited",
            )
        for output in Path().glob("*.log"):
            text = output.read_text()
            check("panicked" not in text, f"{output} reports a panic")
            check("same cluster ID" not in text, f"{output} reports a copied cluster")

    def restart(self, role: str, crash_first: bool = False) -> None:
        """Restarts the role's processes with `self.binary`, one at a time."""
        for index, process in enumerate(self.running(role)):
            if crash_first and index == 0:
                log(f"killing {process.name}")
                process.kill()
            else:
                process.terminate()
            process.start(self.binary)
            process.wait_until_ready()

    def kill_node(self, node: str) -> None:
        log(f"killing node {node}")
        for process in self.processes:
            if process.node == node:
                process.kill()

    def replace_node(self, node: str) -> None:
        """Replaces a lost node with one process that has all roles."""
        lost = {process.rpc for process in self.processes if process.node == node}
        status = self.status()
        [member] = [
            member["id"] for member in status["members"] if member["rpc"] in lost
        ]
        [data_node] = [entry["id"] for entry in status["nodes"] if entry["rpc"] in lost]

        new = self.add_process(ALL_ROLES, "4", ["--config=cluster.yaml", self.metadata])
        new.start(self.binary)
        self.admin("replace", str(member), new.rpc)
        self.admin("gone", str(data_node))

        new.wait_until_ready()
        self.update_balancers()
        self.wait_until_healthy()

    @contextlib.contextmanager
    def restore(self, binary: Path, settings: str, backup: str) -> Iterator[str]:
        """Restores a backup into a separate single process, and yields its URL."""
        copy = self.add_process(
            ALL_ROLES, Path(settings).stem, [f"--config={settings}"]
        )
        copy.start(binary)
        copy.wait_until_ready()

        log(
            run(
                binary,
                "cluster",
                "restore",
                f"--from={backup}",
                f"--metadata={copy.rpc}",
            )
        )
        yield copy.server.url
        copy.terminate()
