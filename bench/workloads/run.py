"""Benchmarks Tricord on recorded telemetry, under a light load and on generated data.

Parts:
  recorded    replays the recording to Tricord, VictoriaLogs and VictoriaTraces, then times and checks queries
  attributes  replays the recording with and without 40 Kubernetes resource attributes
  memory      replays copies of the recording to many tenants, and compares peak RSS with --memory-limit
  steady      measures idle servers, then lets Prometheus write to Tricord and VictoriaMetrics at once
  profiles    sends one hour of generated CPU profiles, then measures their size and the time to merge them
  completion  sends generated DeepFlow captures, then times and checks trace completion
  protocols   sends the same generated traces as OTLP, SkyWalking segments and Jaeger batches over gRPC
  logs        sends generated lines to Tricord, VictoriaLogs and Loki, and times queries while writes continue
  traces      does the same with generated spans, VictoriaTraces and Tempo

A recording is a directory with the subdirectories logs/ and traces/. Each file in them is the body of one OTLP
export request, as uncompressed protobuf. Files are sent in the order of their names. Results are checked
against the recording, so it must not contain duplicate records.

A peer is skipped if its binary is not found. The exit status is 1 if a Tricord binary returns a wrong result,
or if the servers of the parts logs and traces disagree.
"""

import argparse
import asyncio
import shlex
import shutil
import sys
import tempfile
from pathlib import Path

from bench.workloads import (
    attributes,
    completion,
    memory,
    profiles,
    protocols,
    recorded,
    steady,
    synthetic,
)
from bench.workloads.backends import Backend
from bench.workloads.grafana import GrafanaBackend
from bench.workloads.recording import Recording
from bench.workloads.report import Table, progress

REPLAY_PARTS = ["recorded", "attributes", "memory"]
GENERATED_PARTS = ["steady", "profiles", "completion", "protocols", "logs", "traces"]
GRAFANA_PEERS = {"logs": "Loki", "traces": "Tempo"}
PEERS = {
    "logs": "VictoriaLogs",
    "traces": "VictoriaTraces",
    "metrics": "VictoriaMetrics",
}


def parse_counts(text: str) -> list[int]:
    return [int(count) for count in text.split(",")]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--tricord", required=True, metavar="BINARY")
    add("--baseline", metavar="BINARY", help="another Tricord build to compare with")
    add("--tricord-flags", type=shlex.split, default=[], help="for both builds")
    for peer in ["victoria-logs", "victoria-traces", "victoria-metrics", "prometheus"]:
        add(f"--{peer}", default=peer, metavar="BINARY")
    add(
        "--parts",
        help="comma-separated; by default, all that can run except logs and traces",
    )
    add("--recording", type=Path, metavar="DIRECTORY")
    add("--signals", help="logs, traces or both; by default, those in the recording")
    add("--dir", help="parent of the temporary data directories")
    add("--rounds", type=int, default=3, help="ingestions per server")
    add("--query-runs", type=int, default=15, help="timed runs per query")
    add = parser.add_argument_group("recorded").add_argument
    add("--step", type=int, default=60, help="step of span metrics, in seconds")
    add("--regexp", default="ERROR|Exception", help="log lines to count")
    add = parser.add_argument_group("memory").add_argument
    add("--limits", default="256,1024", help="memory limits in MiB")
    add("--tenants", type=int, default=10)
    add("--spans", type=int, default=5_000_000, help="of all tenants together")
    add("--lines", type=int, default=3_000_000, help="of all tenants together")
    add = parser.add_argument_group("steady").add_argument
    add("--idle-seconds", type=int, default=60)
    add("--seconds", type=int, default=1260, help="duration of the load")
    add("--samples-per-second", type=int, default=2000)
    add = parser.add_argument_group("profiles").add_argument
    add("--pods", type=int, default=100, help="pods without span IDs")
    add("--span-pods", type=int, default=25, help="pods with span IDs")
    add = parser.add_argument_group("completion").add_argument
    add("--captures", type=int, default=1_000_000)
    add = parser.add_argument_group("protocols").add_argument
    add("--protocol-spans", type=int, default=1_000_000)
    add = parser.add_argument_group("logs and traces").add_argument
    add("--generator", default="tricord-bench", metavar="BINARY")
    for peer in ["loki", "tempo"]:
        add(f"--{peer}", default=peer, metavar="BINARY")
    add("--megabytes", type=int, default=1000, help="total size of the log lines")
    add("--hours", type=int, default=6, help="time range of the log lines")
    add("--streams", type=parse_counts, default="10,1000,50000", help="one load each")
    add("--trace-spans", type=int, default=10_000_000)
    add("--services", type=parse_counts, default="8,80", help="one load each")
    add("--flushed", action="store_true", help="query compacted data without writes")
    add("--writes-per-second", type=int, default=20, help="at most, during queries")
    add("--query-clients", type=int, default=1, help="concurrent clients per query")
    args = parser.parse_args()

    available = REPLAY_PARTS + GENERATED_PARTS if args.recording else GENERATED_PARTS
    defaults = [part for part in available if part not in ["logs", "traces"]]
    args.parts = args.parts.split(",") if args.parts else defaults
    if not set(args.parts) <= set(available):
        parser.error(
            f"--parts accepts {', '.join(GENERATED_PARTS)} and, with --recording, {', '.join(REPLAY_PARTS)}"
        )
    if set(args.parts) <= set(GENERATED_PARTS):
        args.signals = []
        return args
    available = [
        name for name in ["logs", "traces"] if any(args.recording.glob(f"{name}/*"))
    ]
    args.signals = args.signals.split(",") if args.signals else available
    if not args.signals or not set(args.signals) <= set(available):
        parser.error(
            f"--signals must name non-empty subdirectories of {args.recording}: logs, traces"
        )
    return args


def find_peer(args: argparse.Namespace, signal: str) -> list[Backend]:
    """Returns the peer for a signal, or an empty list if it is not installed."""
    binary = vars(args)[f"victoria_{signal}"]
    return skip_if_missing(Backend(PEERS[signal], binary, is_tricord=False))


def find_grafana_peer(args: argparse.Namespace, signal: str) -> list[Backend]:
    name = GRAFANA_PEERS[signal]
    binary = vars(args)[name.lower()]
    return skip_if_missing(GrafanaBackend(name, binary, is_tricord=False))


def skip_if_missing(peer: Backend) -> list[Backend]:
    if shutil.which(peer.binary):
        return [peer]
    progress(f"skipping {peer.name}: {peer.binary} was not found")
    return []


def main() -> None:
    args = parse_arguments()
    binaries = {"Tricord": args.tricord, "Baseline": args.baseline}
    builds = [
        Backend(name, binary, is_tricord=True, flags=args.tricord_flags)
        for name, binary in binaries.items()
        if binary
    ]
    wrong_results: list[str] = []

    def show(table: Table) -> None:
        print(table.render(), flush=True)
        wrong_results.extend(table.wrong_results)

    with tempfile.TemporaryDirectory(dir=args.dir) as name:
        directory = Path(name)
        for signal in args.signals:
            recording = Recording.load(args.recording, signal)
            backends = builds + find_peer(args, signal)
            if "recorded" in args.parts:
                show(recorded.run(backends, recording, directory, args))
            if "attributes" in args.parts:
                show(attributes.run(backends, recording, directory, args.rounds))
            if "memory" in args.parts:
                show(memory.run(builds, recording, directory, args))
        if "steady" in args.parts:
            backends = builds + find_peer(args, "metrics")
            show(asyncio.run(steady.run(backends, directory, args)))
        if "profiles" in args.parts:
            show(profiles.run(builds, directory, args))
        if "completion" in args.parts:
            show(completion.run(builds[0], directory, args))
        if "protocols" in args.parts:
            show(protocols.run(builds[0], directory, args))
        for signal, counts in [("logs", args.streams), ("traces", args.services)]:
            if signal in args.parts:
                peers = find_peer(args, signal) + find_grafana_peer(args, signal)
                for count in counts:
                    show(synthetic.run(builds + peers, signal, count, directory, args))
    if wrong_results:
        sys.exit(f"wrong results: {'; '.join(wrong_results)}")


if __name__ == "__main__":
    main()
