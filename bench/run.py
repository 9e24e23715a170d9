"""Benchmarks Tricord beside its peers, stores the results in bench/results.json, and updates the published tables.

Default parts:
  metrics, logs, traces  a bulk load, then small writes in real time with queries
  live                   all three signals of 200 services, in real time
  tenants                logs and traces of 500 small tenants, in real time
  restart                a million series, and the recovery from kill -9
  sql                    SQL queries beside ClickHouse

Optional parts, on which the sizing rules rest:
  window       restart, with half an hour of unflushed samples
  replication  the CPU time of one and of three replicas
  memory       the peak RSS under a memory limit
  recorded     the size of real logs and spans, from --recording
  profiles     the size of profiles
  cold         the size and the requests of the cold tier
  rollups      the size of roll-ups

Runs with --quick, --baseline or ALLOW_DEV_BUILD=1 only print their tables. The exit status is 1 if a part fails or
results differ. bench/README.md describes the method.
"""

import argparse
import os
import pkgutil
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from bench.publish import PartResult, publish
from bench.servers import reject_development_build
from bench.workloads.backends import Backend, Settings
from bench.workloads.report import progress

SIGNALS = ["metrics", "logs", "traces"]


@dataclass
class Part:
    """A benchmark. Its function is imported on demand, because only `sql` needs Python packages."""

    function: str
    # The signals whose Victoria servers the part needs.
    peers: list[str]
    is_default: bool = False


PARTS = {
    "metrics": Part("workloads.comparison:run_metrics", ["metrics"], is_default=True),
    "logs": Part("workloads.comparison:run_logs", ["logs"], is_default=True),
    "traces": Part("workloads.comparison:run_traces", ["traces"], is_default=True),
    "live": Part("workloads.comparison:run_live", SIGNALS, is_default=True),
    "tenants": Part(
        "workloads.comparison:run_tenants", ["logs", "traces"], is_default=True
    ),
    "restart": Part("workloads.restart:run_restart", ["metrics"], is_default=True),
    "sql": Part("sql.comparison:run", [], is_default=True),
    "window": Part("workloads.restart:run_window", ["metrics"]),
    "replication": Part("workloads.replication:run", []),
    "memory": Part("workloads.memory:run", []),
    "recorded": Part("workloads.recorded:run", []),
    "profiles": Part("workloads.profiles:run", []),
    "cold": Part("workloads.cold:run", []),
    "rollups": Part("workloads.rollups:run", []),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--tricord", required=True, metavar="BINARY")
    add("--generator", required=True, metavar="BINARY", help="tricord-bench")
    for signal in SIGNALS:
        add(f"--victoria-{signal}", default=f"victoria-{signal}", metavar="BINARY")
    add("--baseline", metavar="BINARY", help="a Tricord build to replace those peers")
    defaults = [name for name, part in PARTS.items() if part.is_default]
    add("--parts", default=",".join(defaults), help="comma-separated")
    add(
        "--recording",
        type=Path,
        metavar="DIRECTORY",
        help="OTLP requests in logs/ and traces/",
    )
    add("--quick", action="store_true", help="test the benchmark with tiny loads")
    add("--dir", help="parent of the temporary data directories")
    args = parser.parse_args()

    args.parts = args.parts.split(",")
    if not set(args.parts) <= set(PARTS):
        parser.error(f"--parts accepts {', '.join(PARTS)}")
    if "recorded" in args.parts and not args.recording:
        parser.error("the part recorded needs --recording")

    peers = {f"victoria_{s}" for name in args.parts for s in PARTS[name].peers}
    for name in [
        "tricord",
        "generator",
        *(["baseline"] if args.baseline else sorted(peers)),
    ]:
        if not shutil.which(vars(args)[name]):
            flag = name.replace("_", "-")
            parser.error(
                f"{vars(args)[name]} was not found; pass --{flag} PATH, or select other --parts"
            )
    return args


def read_version(binary: str) -> str:
    # The Victoria servers print their versions to stderr.
    run = subprocess.run(
        [binary, "--version"], capture_output=True, check=True, text=True
    )
    return (
        run.stdout or run.stderr
    ).strip() or f"{Path(binary).name} without a version"


def describe_hardware() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    processor = model[1] if model else platform.machine()
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{len(os.sched_getaffinity(0))} cores of {processor}, {memory_gib:.0f} GiB"


def measure_busy_cores() -> float:
    """Returns the number of cores that are in use during the next second."""

    def read_busy_ticks() -> int:
        user, nice, system = Path("/proc/stat").read_text().split()[1:4]
        return int(user) + int(nice) + int(system)

    before = read_busy_ticks()
    time.sleep(1)
    return (read_busy_ticks() - before) / os.sysconf("SC_CLK_TCK")


def run_part(args: argparse.Namespace, name: str) -> PartResult:
    tricord = Backend("Tricord", dict.fromkeys(SIGNALS, args.tricord), is_tricord=True)
    signals = PARTS[name].peers
    if args.baseline:
        peer = Backend(
            "Baseline", dict.fromkeys(SIGNALS, args.baseline), is_tricord=True
        )
    else:
        peer_name = f"Victoria{signals[0].title()}" if len(signals) == 1 else "Peers"
        binaries = {signal: vars(args)[f"victoria_{signal}"] for signal in signals}
        peer = Backend(peer_name, binaries, is_tricord=False)

    busy_cores = measure_busy_cores()
    started = time.monotonic()
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        settings = Settings(
            tricord, peer, args.generator, Path(directory), args.recording, args.quick
        )
        tables = pkgutil.resolve_name(f"bench.{PARTS[name].function}")(settings)

    return PartResult(
        version=read_version(args.tricord),
        peer_versions=[read_version(peer.binaries[signal]) for signal in signals],
        hardware=describe_hardware(),
        date=datetime.now(UTC).date().isoformat(),
        busy_cores=busy_cores,
        duration_s=round(time.monotonic() - started),
        tables=tables,
    )


def main() -> None:
    args = parse_arguments()
    reject_development_build(args.tricord)
    allows_dev_build = os.environ.get("ALLOW_DEV_BUILD") == "1"

    failures = []
    for name in args.parts:
        progress(f"== {name}")
        try:
            result = run_part(args, name)
        # A failure must not cost the remaining parts of a long run.
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            failures.append(name)
            continue

        print(result.render(is_brief=False), flush=True)
        if any(table.wrong_results for table in result.tables):
            failures.append(name)
        if not (args.quick or args.baseline or allows_dev_build):
            publish({name: result})

    if failures:
        sys.exit(f"these parts failed or had wrong results: {', '.join(failures)}")


if __name__ == "__main__":
    main()
