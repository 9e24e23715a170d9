"""Compares queries over a month of downsampled data with the same queries over raw 15-second samples.

Two tenants of one server get the same samples, and one of them gets a downsampling rule.
"""

import itertools
import json
import random
import statistics
import time
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.servers import Server, start_tricord

DAY_S = 86_400
DAYS = 30
SCRAPE_INTERVAL_S = 15
INSTANCES = 8
BUCKET_BOUNDS = ["0.05", "0.1", "0.5", "1", "+Inf"]
RUNS = 15
RULE = "[{tenant: downsampled, selector: '{job=\"api\"}', after: 1d, interval: 5m}]"
FLAGS = ["--retention=90d", "--own-telemetry=false", "--proxy-enable-admin-api=true"]
QUERIES = [
    "sum(rate(requests_total[5m]))",
    "sum(rate(requests_total[1h]))",
    "histogram_quantile(0.9, sum by (le) (rate(latency_bucket[1h])))",
    "max(max_over_time(queue_length[1h]))",
    "avg(avg_over_time(queue_length[1h]))",
]


@dataclass
class Measurement:
    """The median latency of a query, the server's mean CPU time for it, and its result."""

    latency_ms: float
    cpu_ms: float
    values: list[float]


def send(server: Server, tenant: str, path: str, body: bytes) -> bytes:
    return server.post(path, body, {"X-Scope-OrgID": tenant})


def generate_days(start_s: int) -> Iterator[bytes]:
    """Yields each day's samples as JSON lines. The counters are reset at midnight."""
    rng = random.Random(1)
    scrapes = DAY_S // SCRAPE_INTERVAL_S
    for day_s in range(start_s, start_s + DAYS * DAY_S, DAY_S):
        lines = []
        for instance in range(INSTANCES):
            first_ms = day_s * 1000 + 137 * (instance + 1)
            times = json.dumps(
                [first_ms + n * SCRAPE_INTERVAL_S * 1000 for n in range(scrapes)]
            )
            series = [
                ({"__name__": "queue_length"}, rng.choices(range(200), k=scrapes))
            ]
            for code in ["200", "404", "500"]:
                counts = itertools.accumulate(rng.choices(range(100), k=scrapes))
                series.append(
                    ({"__name__": "requests_total", "code": code}, list(counts))
                )
            cumulative = [0] * scrapes
            for bound, limit in zip(BUCKET_BOUNDS, [100, 60, 30, 10, 3], strict=True):
                counts = itertools.accumulate(rng.choices(range(limit), k=scrapes))
                cumulative = [a + b for a, b in zip(cumulative, counts, strict=True)]
                series.append(({"__name__": "latency_bucket", "le": bound}, cumulative))
            for labels, values in series:
                metric = json.dumps({**labels, "job": "api", "instance": str(instance)})
                lines.append(
                    f'{{"metric":{metric},"values":{json.dumps(values)},"timestamps":{times}}}'
                )
        yield "\n".join(lines).encode()


def measure(server: Server, tenant: str, query: str, start_s: int) -> Measurement:
    """Runs a query over all days repeatedly."""
    parameters = {
        "query": query,
        "start": start_s + 3600,
        "end": start_s + DAYS * DAY_S,
        "step": 3600,
        "nocache": 1,
    }
    body = urllib.parse.urlencode(parameters).encode()
    response = send(server, tenant, "/api/v1/query_range", body)
    latencies_ms, cpu_before_s = [], server.cpu_s()
    for _ in range(RUNS):
        started = time.perf_counter()
        send(server, tenant, "/api/v1/query_range", body)
        latencies_ms.append((time.perf_counter() - started) * 1000)
    cpu_ms = (server.cpu_s() - cpu_before_s) * 1000 / RUNS
    values = json.loads(response)["data"]["result"][0]["values"]
    return Measurement(
        statistics.median(latencies_ms), cpu_ms, [float(value) for _, value in values]
    )


def run(tricord: Path, directory: Path) -> None:
    """Prints the latency of each query on both tenants, and how much the results differ."""
    start_s = (int(time.time()) // DAY_S - DAYS - 2) * DAY_S
    with start_tricord(str(tricord), directory, FLAGS) as server:
        for day in generate_days(start_s):
            for tenant in ["raw", "downsampled"]:
                send(server, tenant, "/api/v1/import", day)
        send(server, "default", "/api/v1/admin/merge", b"")
    with start_tricord(
        str(tricord), directory, [*FLAGS, f"--downsampling={RULE}"]
    ) as server:
        send(server, "default", "/api/v1/admin/tsdb/clean_tombstones", b"")
        print(
            f"| Query over {DAYS} days, step 1h | Raw, ms | Downsampled, ms | Speed-up "
            "| Speed-up in CPU time | Median difference |"
        )
        print("|---|---|---|---|---|---|")
        for query in QUERIES:
            raw = measure(server, "raw", query, start_s)
            reduced = measure(server, "downsampled", query, start_s)
            pairs = zip(reduced.values, raw.values, strict=True)
            difference = statistics.median(abs(a / b - 1) for a, b in pairs)
            print(
                f"| `{query}` | {raw.latency_ms:.1f} | {reduced.latency_ms:.1f} "
                f"| {raw.latency_ms / reduced.latency_ms:.1f} "
                f"| {raw.cpu_ms / reduced.cpu_ms:.1f} | {difference:.2%} |"
            )
