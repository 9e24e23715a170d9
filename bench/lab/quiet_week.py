"""Sends the metrics of a simulated healthy system, and counts the incidents that inspection opens for it."""

import argparse
import collections
import json
import math
import sys
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray

from bench.lab.healthy_system import (
    DAY,
    FAULT_MINUTES,
    Array,
    Host,
    Pod,
    Service,
    System,
)

Json = dict[str, Any]
# The name, the labels, and a constant or a value for each minute.
Series = tuple[str, dict[str, str], int | NDArray[Any]]

BATCH_MINUTES = 120
BUCKETS_S = [0.01, 0.025, 0.1, 0.25, 1, 5]
HOST_CORES = 16
GIB = 2**30


class Target:
    """A scraped pod or host, which renders its samples as JSON lines."""

    def __init__(self, source: Pod | Host, start_s: int, seed: list[int]) -> None:
        self.source = source
        self.start_s = start_s
        self.random = np.random.default_rng(seed)
        self.totals: dict[str, Any] = {}

        self.scrape_offset_ms = self.random.integers(60_000)
        self.memory_limit = self.random.choice([0.5, 1, 2, 4]) * GIB
        self.peak_usage = self.random.uniform(0.5, 0.88)
        self.phase = self.random.random()
        self.collection_period = self.random.uniform(7, 180)

        self.labels = {
            "job": "node",
            "instance": f"{source.name}:9100",
            "node": source.name,
        }
        if isinstance(source, Pod):
            self.labels = {
                "job": source.service.name,
                "instance": f"10.1.{seed[1] // 256}.{seed[1] % 256}:8080",
                "namespace": "shop",
                "pod": source.name,
                "node": source.host,
                "service_version": source.version,
            }

    def render(self, start: int, end: int) -> Iterator[str]:
        """Returns the samples that count the events of the minutes from `start` to `end`."""
        minutes = np.arange(max(start, self.source.start), min(end, self.source.end))
        if not len(minutes):
            return

        times_ms = (self.start_s + 60 * (minutes + 1)) * 1000 + self.scrape_offset_ms
        timestamps = json.dumps(times_ms.tolist())
        scrape = self.scrape_pod if isinstance(self.source, Pod) else self.scrape_host

        for name, labels, values in scrape(minutes):
            metric = json.dumps({"__name__": name, **self.labels, **labels})
            samples = json.dumps(np.broadcast_to(values, len(minutes)).tolist())
            yield f'{{"metric":{metric},"values":{samples},"timestamps":{timestamps}}}\n'

    def accumulate(self, key: str, increments: NDArray[Any]) -> NDArray[Any]:
        """Returns the values of a counter, which continues from the previous batch."""
        values = self.totals.get(key, 0) + increments.cumsum(axis=0)
        self.totals[key] = values[-1]
        return values.round(4)

    def scrape_pod(self, minutes: NDArray[np.int64]) -> Iterator[Series]:
        pod, service = self.source, self.source.service
        share = 1 / service.replicas[minutes]
        requests = 60 * service.rate[minutes] * share

        if not service.is_job:
            yield from self.draw_requests("server", service, requests, minutes)
        for callee, calls in service.calls.items():
            yield from self.draw_requests("client", callee, calls * requests, minutes)

        cpu_s = 60 * service.cores[minutes] * share * pod.warm_up(minutes)
        yield "up", {}, 1
        yield "process_start_time_seconds", {}, self.start_s + 60 * pod.start
        yield "process_cpu_seconds_total", {}, self.accumulate("cpu", cpu_s)

        garbage = (minutes - pod.start) / self.collection_period % 1
        if pod.start < 0:
            garbage = (garbage + self.phase) % 1
        usage = self.peak_usage * (0.6 + 0.4 * garbage)
        usage += self.random.normal(0, 0.005, len(minutes))
        used_bytes = (usage * self.memory_limit).astype(int)
        container = {"container": service.name}
        yield "container_memory_working_set_bytes", container, used_bytes
        yield "container_spec_memory_limit_bytes", container, int(self.memory_limit)

    def draw_requests(
        self, side: str, server: Service, expected: Array, minutes: NDArray[np.int64]
    ) -> Iterator[Series]:
        """Draws requests to `server`. Only the server side has buckets."""
        name = f"http_{side}_request_duration_seconds"
        error_ratio = server.error_ratio[minutes] + server.fault_ratio[minutes]
        mean_s = server.latency_s[minutes]
        variance = math.expm1(server.sigma**2)

        for status, ratio in (("200", 1 - error_ratio), ("500", error_ratio)):
            key = f"{server.name} {status}"
            counts = self.random.poisson(expected * ratio)
            # A client library creates a series with its first event.
            if key not in self.totals and not counts.any():
                continue

            labels = {"http_response_status_code": status}
            if side == "client":
                labels["server_address"] = server.name

            # This gamma distribution has the mean and variance of a sum of log-normal durations.
            sums_s = self.random.gamma(counts / variance, mean_s * variance)
            yield f"{name}_count", labels, self.accumulate(key, counts)
            yield f"{name}_sum", labels, self.accumulate(f"{key} sum", sums_s)
            if side == "client":
                continue

            shares = bucket_shares(mean_s, server.sigma)
            buckets = self.random.multinomial(counts, shares).cumsum(axis=1)
            totals = self.accumulate(f"{key} buckets", buckets)
            for bound, values in zip([*BUCKETS_S, "+Inf"], totals.T, strict=True):
                yield f"{name}_bucket", {**labels, "le": str(bound)}, values

    def scrape_host(self, minutes: NDArray[np.int64]) -> Iterator[Series]:
        cores = np.full(len(minutes), 0.3)
        used_bytes = self.random.normal(3 * GIB, 0.05 * GIB, len(minutes))
        for pod in self.source.pods:
            is_running = (pod.start <= minutes) & (minutes < pod.end)
            running = minutes[is_running]
            cores[is_running] += (
                pod.service.cores[running] / pod.service.replicas[running]
            )
            used_bytes += is_running * 1.2 * GIB

        yield "up", {}, 1
        for mode, usage in (("user", cores), ("idle", HOST_CORES - cores)):
            seconds = self.accumulate(mode, 60 * usage.clip(0, HOST_CORES))
            yield "node_cpu_seconds_total", {"mode": mode}, seconds
        yield "node_memory_MemTotal_bytes", {}, 32 * GIB
        yield "node_memory_MemAvailable_bytes", {}, (32 * GIB - used_bytes).astype(int)

        # Logs fill the disk until their daily rotation.
        logs = (minutes / DAY + self.phase) % 1
        free_bytes = (1 - self.peak_usage * (0.6 + 0.4 * logs)) * 100 * GIB
        disk = {"mountpoint": "/", "fstype": "ext4"}
        yield "node_filesystem_size_bytes", disk, 100 * GIB
        yield "node_filesystem_avail_bytes", disk, free_bytes.astype(int)


def bucket_shares(mean_s: Array, sigma: float) -> Array:
    """Returns the share of each bucket in log-normal distributions, with a row for each mean."""
    scores = np.log(np.array(BUCKETS_S) / mean_s[:, None]) / sigma + sigma / 2
    # NumPy has no normal distribution function. This approximation is within 0.0002.
    below = (1 + np.tanh(0.7979 * (scores + 0.044715 * scores**3))) / 2
    return np.diff(below, prepend=0, append=1)


def post(url: str, tenant: str, body: bytes = b"") -> bytes:
    request = urllib.request.Request(url, body, {"X-Scope-OrgID": tenant})
    try:
        with urllib.request.urlopen(request, timeout=300) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        sys.exit(f"{url} failed with status {error.code}: {error.read().decode()}")


def format_time(elapsed_s: int) -> str:
    clock = time.strftime("%H:%M", time.gmtime(elapsed_s))
    return f"day {elapsed_s // 86_400 + 1} {clock}"


def simulate(system: System, start_s: int, options: argparse.Namespace) -> list[Json]:
    """Sends the metrics in batches, inspects each batch, and returns the last state of all incidents."""
    url = options.url.rstrip("/")
    tenant = f"week-{uuid.uuid4().hex[:8]}"
    print(f"tenant {tenant}, start {start_s}", flush=True)
    targets = [
        Target(source, start_s, [options.seed, index])
        for index, source in enumerate([*system.pods, *system.hosts])
    ]

    incidents: dict[str, Json] = {}
    elapsed_s = options.step
    for start in range(0, len(system.minutes), BATCH_MINUTES):
        end = min(start + BATCH_MINUTES, len(system.minutes))
        lines = (line for target in targets for line in target.render(start, end))
        post(f"{url}/api/v1/import", tenant, "".join(lines).encode())

        while elapsed_s <= 60 * end:
            path = f"/api/v1/incidents?time={start_s + elapsed_s}"
            for incident in json.loads(post(url + path, tenant))["data"]["incidents"]:
                previous = incidents.get(incident["id"], {}).get("severity")
                incidents[incident["id"]] = incident
                if incident["severity"] == "critical" and previous != "critical":
                    print(f"{format_time(elapsed_s)} {incident['summary']}", flush=True)
            elapsed_s += options.step

    return list(incidents.values())


def print_totals(incidents: list[Json]) -> None:
    for severity in ("critical", "warning"):
        matching = [item for item in incidents if item["severity"] == severity]
        events = [event["kind"] for item in matching for event in item["timeline"]]
        print(f"{severity}: {len(matching)}, reopened {events.count('reopened')} times")

        kinds = collections.Counter(item["cause"]["kind"] for item in matching)
        for kind, count in kinds.most_common():
            print(f"    {kind}: {count}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="Tricord's HTTP address")
    parser.add_argument("--days", type=float, default=7)
    parser.add_argument(
        "--step", type=int, default=60, help="seconds between inspections"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--fault", action="store_true", help="inject a fault 30 minutes before the end"
    )
    options = parser.parse_args()
    length = round(options.days * DAY)
    if length < 60 or options.step < 1:
        parser.error("--days must cover at least an hour, and --step must be positive")

    # The run starts at midnight UTC and ends in the past.
    start_s = int(time.time() - 60 * length - 600) // 86_400 * 86_400
    system = System(np.random.default_rng(options.seed), length)
    if not options.fault:
        print_totals(simulate(system, start_s, options))
        return

    onset = length - 3 * FAULT_MINUTES
    culprit = system.inject_fault(onset)
    print(f"{culprit.name} will fail from {format_time(60 * (onset + 1))}")
    incidents = simulate(system, start_s, options)
    print_totals(incidents)

    if not any(
        incident["cause"]["entity"]["name"] == culprit.name
        and incident["cause"].get("onset", 0) >= start_s + 60 * (onset - 1)
        for incident in incidents
    ):
        sys.exit("no incident names the injected fault")


if __name__ == "__main__":
    main()
