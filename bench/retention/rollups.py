"""Part `rollups`: compares the stored size of a per-minute histogram with that of its one-second gauge."""

import json
import math
import random
import time
from datetime import datetime
from pathlib import Path

from bench.servers import Server
from bench.workloads.backends import REPLAY_FLAGS, Backend
from bench.workloads.report import format_table

SERIES = 16
DAY_S = 86_400
# The last sample of the roll-up must be within the day, so that there is only one window.
MINUTES = 1439
SPIKE_INTERVAL_S = 900
TIMEOUT_S = 100
# With one shard, few series fill the blocks as they do in a large installation.
FLAGS = [*REPLAY_FLAGS, "--shards=1"]
# The decimal places of the gauge, and the schema of the histogram. None is the default schema.
CASES: list[tuple[int, int | None]] = [(1, None), (2, None), (2, 2)]


def generate_gauge(seed: int, decimals: int) -> list[float]:
    """Returns CPU utilization in percent, with a daily cycle, 8% noise and spikes of 1 to 5 seconds."""
    rng = random.Random(seed)
    base, spike_s, values = rng.uniform(20, 45), 0, []
    for second in range(MINUTES * 60):
        if rng.random() < 1 / SPIKE_INTERVAL_S:
            spike_s = rng.randint(1, 5)
        level = base * (1 + 0.3 * math.sin(2 * math.pi * second / DAY_S))
        value = rng.uniform(92, 100) if spike_s else level * rng.gauss(1, 0.08)
        spike_s = max(0, spike_s - 1)
        values.append(round(value, decimals))
    return values


def import_gauges(server: Server, start_s: int, decimals: int) -> None:
    timestamps = [(start_s + 1 + second) * 1000 for second in range(MINUTES * 60)]
    for host in range(SERIES):
        metric = {"__name__": "cpu_percent", "job": "node", "instance": f"host-{host}"}
        values = generate_gauge(host, decimals)
        line = {"metric": metric, "values": values, "timestamps": timestamps}
        server.post("/api/v1/import", json.dumps(line).encode())


def roll_up(server: Server, end_s: int, schema: int | None) -> None:
    """Adds a roll-up whose backfill covers the gauges, and waits until it has reached `end_s`."""
    rule = {
        "rollup": "cpu_percent:1m",
        "selector": "cpu_percent",
        "type": "gauge",
        "output": "histogram",
        "schema": schema,
        "delay": f"{int(time.time()) - end_s}s",
        "backfill": f"{MINUTES}m",
    }
    group = {"name": "bench", "interval": "1m", "rules": [rule]}
    server.post("/prometheus/config/v1/rules/bench", json.dumps(group).encode())
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        status = json.loads(server.get("/api/v1/rules"))["data"]["groups"][0]["rules"][
            0
        ]
        progress = status.get("completedUntil")
        if progress and datetime.fromisoformat(progress).timestamp() >= end_s:
            return
        if time.monotonic() > deadline:
            raise TimeoutError(f"the roll-up did not finish: {status}")
        time.sleep(0.2)


def stored_bytes(backend: Backend, server: Server, directory: Path) -> int:
    backend.flush_and_compact(server)
    files = (directory / backend.name / "tricord/store").rglob("*.sst")
    return sum(path.stat().st_size for path in files)


def measure_journal(tricord: Path, directory: Path, end_s: int) -> int:
    """Returns the bytes that a rule without input stores. They expire, unlike the output."""
    backend = Backend("rollups-journal", str(tricord), is_tricord=True)
    with backend.start(directory, FLAGS) as server:
        roll_up(server, end_s, None)
        return stored_bytes(backend, server, directory)


def measure(
    tricord: Path,
    directory: Path,
    end_s: int,
    journal_bytes: int,
    case: tuple[int, int | None],
) -> list[str]:
    """Returns one row of the table."""
    decimals, schema = case
    backend = Backend(f"rollups-{decimals}-{schema}", str(tricord), is_tricord=True)
    with backend.start(directory, FLAGS) as server:
        import_gauges(server, end_s - MINUTES * 60, decimals)
        raw_bytes = stored_bytes(backend, server, directory)
        roll_up(server, end_s, schema)
        total_bytes = stored_bytes(backend, server, directory)
        rollup_bytes = total_bytes - raw_bytes - journal_bytes
        count = "sum(histogram_count(sum_over_time(cpu_percent:1m[1d])))"
        if server.value(count, end_s) != SERIES * MINUTES * 60:
            raise RuntimeError("the histograms do not have every sample exactly once")
        has_spike = "max_over_time(cpu_percent[1m]) > 91"
        shows_spike = f"{has_spike} and histogram_quantile(1, cpu_percent:1m) > 91"
        spikes, visible_spikes = (
            server.value(f"sum(count_over_time(({condition})[1d:1m]))", end_s)
            for condition in [has_spike, shows_spike]
        )
    return [
        str(decimals),
        "default" if schema is None else str(schema),
        f"{raw_bytes / SERIES / MINUTES:.1f}",
        f"{rollup_bytes / SERIES / MINUTES:.1f}",
        f"{rollup_bytes / raw_bytes:.1%}",
        f"{visible_spikes:,.0f} of {spikes:,.0f}",
    ]


def run(tricord: Path, directory: Path) -> None:
    header = [
        "Decimal places of the gauge",
        "Schema",
        "Raw bytes per series and minute",
        "Histogram bytes per series and minute",
        "Ratio (target: 10%)",
        "Minutes with a spike that show it",
    ]
    # The day must be old enough to be compacted into one window.
    end_s = (int(time.time()) // DAY_S - 3) * DAY_S + MINUTES * 60
    journal_bytes = measure_journal(tricord, directory, end_s)
    rows = [measure(tricord, directory, end_s, journal_bytes, case) for case in CASES]
    print(format_table(header, rows))
    print(f"Not included: {journal_bytes:,} bytes per rule and day for its journal.")
