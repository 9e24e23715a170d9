"""Part `replication`: writes the same metrics to local clusters with one and with three replicas per shard."""

import json
import subprocess
from pathlib import Path

from bench.servers import Server
from bench.workloads.backends import Deployment, Settings, wait_until
from bench.workloads.comparison import HOUR_S, generate_history, summarize_latencies
from bench.workloads.load import Load, scrape_spec, write_load
from bench.workloads.report import Table

# Leaves the default ports to a developer's own local cluster.
BASE_PORT = 17700


def read_cpu_s(pid: int) -> float:
    """Returns the CPU time of a cluster member. /proc counts it in hundredths of a second."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / 100


def measure(settings: Settings, load: Load, replicas: int) -> dict[str, float]:
    home = settings.directory / f"replicas-{replicas}"
    listing = home / "cluster.json"
    log = home.with_suffix(".log")
    command = [settings.tricord.binaries["metrics"], "local-cluster"]
    command += [
        f"--replicas={replicas}",
        f"--base-port={BASE_PORT}",
        f"--data-dir={home}",
    ]

    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        wait_until(
            lambda: listing.exists() or process.poll() is not None, "the cluster"
        )
        if not listing.exists():
            raise RuntimeError(log.read_text())

        members = json.loads(listing.read_text())
        [address] = [m["http"] for m in members if m["role"] == "ingester"]
        ingester = Server(process, f"http://{address}", log)
        deployment = Deployment(settings.tricord, home, {"metrics": ingester}, [])

        before_s = [read_cpu_s(member["pid"]) for member in members]
        latencies_ms = write_load(deployment, load)
        used_s = [read_cpu_s(m["pid"]) - cpu_s for m, cpu_s in zip(members, before_s)]
    finally:
        process.terminate()
        process.wait()

    nodes_s = sum(s for m, s in zip(members, used_s) if m["role"] == "querier")
    return {
        "CPU seconds per million samples": sum(used_s) * 1e6 / load.records,
        "The data nodes' share of that": nodes_s * 1e6 / load.records,
        **summarize_latencies(latencies_ms),
    }


def run(settings: Settings) -> list[Table]:
    spec = scrape_spec(settings.pick(10_000, 2000), settings.pick(6, 1) * HOUR_S)
    [load] = generate_history(settings, [spec])

    table = Table("Bulk load", ["One replica", "Three replicas"])
    table.add_columns([measure(settings, load, replicas) for replicas in [1, 3]])
    return [table]
