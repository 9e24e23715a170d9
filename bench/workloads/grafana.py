"""Starts and flushes Loki and Tempo."""

import contextlib
import string
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.servers import Server, free_address, start_at
from bench.workloads.backends import TIMEOUT_S, Backend

# Tempo has no flush API. It has finished when it uses less than MAX_IDLE_CORES for this long.
IDLE_PERIOD_S = 15
MAX_IDLE_CORES = 0.05


@dataclass
class GrafanaBackend(Backend):
    """Loki or Tempo, configured by the YAML file of the same name."""

    # Tempo receives spans on a separate port, which changes with every start.
    otlp_url: str = ""

    def start(
        self, directory: Path, tricord_flags: Sequence[str] = ()
    ) -> contextlib.AbstractContextManager[Server]:
        home = directory / self.name
        (home / "data").mkdir(parents=True, exist_ok=True)
        ports = {
            name: free_address().split(":")[1] for name in ["port", "grpc", "otlp"]
        }
        self.otlp_url = f"http://127.0.0.1:{ports['otlp']}"

        template = Path(__file__).with_name(f"{self.name.lower()}.yaml").read_text()
        config = home / "config.yaml"
        config.write_text(
            string.Template(template).substitute(ports, dir=home / "data")
        )

        command = [self.binary, f"-config.file={config}"]
        address = f"127.0.0.1:{ports['port']}"
        return start_at(command, address, "/ready", home / "server.log")

    def flush_and_compact(self, server: Server) -> None:
        if self.name == "Loki":
            server.post("/flush")

        deadline = time.monotonic() + TIMEOUT_S
        while not self.is_flushed(server):
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name} did not finish flushing")
            time.sleep(0.1)

    def is_flushed(self, server: Server) -> bool:
        if self.name == "Loki":
            return b"\nloki_ingester_memory_chunks 0\n" in server.get("/metrics")

        before_s = server.cpu_s()
        time.sleep(IDLE_PERIOD_S)
        return server.cpu_s() - before_s < IDLE_PERIOD_S * MAX_IDLE_CORES
