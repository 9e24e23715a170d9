"""Part `rollups`: compares the stored size of a per-minute histogram with that of its one-second gauge."""

import json
import math
import random
import time
from datetime import datetime

from bench.servers import Server
from bench.workloads.backends import STORAGE_FLAGS, Deployment, Settings
from bench.workloads.report import Table

SERIES = 16
DAY_S = 86_400
# The last sample of the roll-up must be within the day, so that there is only one window.
MINUTES = 1439
SPIKE_INTERVAL_S = 900
TIMEOUT_S = 100
# With one shard, few series fill the blocks as they do in a large installation.
FLAGS = [*STORAGE_FLAGS, "--shards=1"]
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


def stored_bytes(deployment: Deployment) -> int:
    deployment.flush()
    deployment.compact()
    return sum(
        path.stat().st_size
        for path in (deployment.home / "tricord/store").rglob("*.sst")
    )


def measure_journal(settings: Settings, end_s: int) -> int:
    """Returns the bytes that a rule without input stores. They expire, unlike the output."""
    with settings.tricord.start(settings.directory, tricord_flags=FLAGS) as deployment:
        roll_up(deployment.servers["metrics"], end_s, None)
        return stored_bytes(deployment)


def measure(
    settings: Settings,
    end_s: int,
    journal_bytes: int,
    decimals: int,
    schema: int | None,
) -> list[float]:
    """Returns one row of the table."""
    with settings.tricord.start(settings.directory, tricord_flags=FLAGS) as deployment:
        server = deployment.servers["metrics"]
        import_gauges(server, end_s - MINUTES * 60, decimals)
        raw_bytes = stored_bytes(deployment)
        roll_up(server, end_s, schema)
        rollup_bytes = stored_bytes(deployment) - raw_bytes - journal_bytes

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
        raw_bytes / SERIES / MINUTES,
        rollup_bytes / SERIES / MINUTES,
        100 * rollup_bytes / raw_bytes,
        100 * visible_spikes / spikes,
    ]


def run(settings: Settings) -> list[Table]:
    # The day must be old enough to be compacted into one window.
    end_s = (int(time.time()) // DAY_S - 3) * DAY_S + MINUTES * 60
    journal_bytes = measure_journal(settings, end_s)

    columns = ["Raw bytes", "Histogram bytes", "Ratio, %", "Visible spikes, %"]
    table = Table("Decimal places and `schema`", columns)
    for decimals, schema in CASES[: settings.pick(len(CASES), 1)]:
        row = measure(settings, end_s, journal_bytes, decimals, schema)
        table.rows[f"{decimals}, {schema or 'default'}"] = row
    return [table]
