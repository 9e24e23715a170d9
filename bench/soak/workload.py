"""Generates the telemetry of an application whose pods are constantly replaced.

A batch covers one step of the clock, and depends only on its number. The ledger can therefore generate it again instead of storing it.
"""

import json
import urllib.parse
from dataclasses import dataclass, field
from random import Random
from typing import Any

from bench.rehearsal.ledger import DAY_S, Record, format_series

GATEWAY = "ledger-gateway"
BACKENDS = [f"ledger-{name}" for name in ("cart", "orders", "search", "stock", "users")]
REPLICAS = 4
POD_LIFETIME_STEPS = 2
HOSTS = 6
ROUTES = ["/list", "/show", "/update"]
SCRAPES_PER_STEP = 30
REQUESTS_PER_STEP = 360
STACKS_PER_PROFILE = 40
GAUGES = {
    "container_memory_working_set_bytes": 200_000_000,
    "process_resident_memory_bytes": 180_000_000,
    "process_open_fds": 100,
    "container_threads": 40,
}
COUNTERS = ["container_cpu_usage_seconds_total", "container_fs_writes_bytes_total"]
CONSTANTS = ["up", "kube_pod_info"]

OUTAGE_INTERVAL_DAYS = 2
# In an outage, one backend fails all requests in this last share of the step.
OUTAGE_SHARE = 0.25

SERVER_SPAN = 2
CLIENT_SPAN = 3
ERROR_STATUS = 2


@dataclass(frozen=True)
class Pod:
    service: str
    name: str
    host: str
    version: str
    first_step: int

    def labels(self) -> dict[str, str]:
        return {"namespace": "shop", "pod": self.name, "node": self.host}

    def resource(self) -> dict[str, Any]:
        attributes = {
            "service.name": self.service,
            "service.version": self.version,
            "k8s.namespace.name": "shop",
            "k8s.pod.name": self.name,
            "k8s.node.name": self.host,
        }
        return {
            "attributes": [
                {"key": key, "value": {"stringValue": value}}
                for key, value in attributes.items()
            ]
        }


@dataclass
class Request:
    """A request to the gateway, which calls one backend."""

    time_ms: int
    trace_id: str
    route: str
    duration_ms: int
    gateway: Pod
    backend: Pod
    has_failed: bool


@dataclass
class Upload:
    path: str
    body: str
    content_type: str = "application/json"


@dataclass
class Batch:
    step: int
    start_ms: int
    length_ms: int
    random: Random
    pods: dict[str, list[Pod]]
    requests: list[Request] = field(default_factory=list)
    records: list[Record] = field(default_factory=list)
    uploads: list[Upload] = field(default_factory=list)

    def spread_times_ms(self, count: int) -> range:
        """Returns evenly spaced times, none of which is on a whole second, where the ranges of queries end."""
        interval_ms = self.length_ms // count
        first_ms = self.start_ms + interval_ms // 2 + 1
        return range(first_ms, first_ms + count * interval_ms, interval_ms)


@dataclass
class Workload:
    start_s: int
    steps_per_day: int

    def step_start_s(self, step: int) -> int:
        return self.start_s + step * DAY_S // self.steps_per_day

    def failing_backend(self, step: int) -> str | None:
        """Returns the service that has an outage at the end of a step. The time varies, so that it does not count as normal."""
        cycle, position = divmod(step, OUTAGE_INTERVAL_DAYS * self.steps_per_day)
        is_outage = position == self.steps_per_day + cycle * 7 % self.steps_per_day
        return BACKENDS[cycle % len(BACKENDS)] if is_outage else None

    def generate(self, step: int) -> Batch:
        pods = {
            service: [self._pod(service, replica, step) for replica in range(REPLICAS)]
            for service in [GATEWAY, *BACKENDS]
        }
        start_ms = self.step_start_s(step) * 1000
        length_ms = DAY_S * 1000 // self.steps_per_day
        batch = Batch(step, start_ms, length_ms, Random(step), pods)

        add_requests(batch, self.failing_backend(step))
        add_samples(batch)
        add_lines(batch)
        add_spans(batch)
        add_profiles(batch)
        return batch

    def _pod(self, service: str, replica: int, step: int) -> Pod:
        first_step = step - (step + replica) % POD_LIFETIME_STEPS
        serial = (first_step + POD_LIFETIME_STEPS) * REPLICAS + replica
        return Pod(
            service,
            name=f"{service}-{serial:05x}",
            host=f"host-{serial % HOSTS}",
            version=f"1.{first_step // self.steps_per_day + 1}",
            first_step=first_step,
        )


def add_requests(batch: Batch, failing_backend: str | None) -> None:
    random = batch.random
    outage_start_ms = batch.start_ms + batch.length_ms * (1 - OUTAGE_SHARE)

    for index, time_ms in enumerate(batch.spread_times_ms(REQUESTS_PER_STEP)):
        backend = BACKENDS[index % len(BACKENDS)]
        request = Request(
            time_ms,
            trace_id=f"{random.getrandbits(128):032x}",
            route=random.choice(ROUTES),
            duration_ms=random.randint(20, 60),
            gateway=random.choice(batch.pods[GATEWAY]),
            backend=random.choice(batch.pods[backend]),
            has_failed=backend == failing_backend and time_ms > outage_start_ms,
        )
        batch.requests.append(request)


def generate_values(batch: Batch, pod: Pod) -> dict[str, list[int]]:
    """Returns the values of each of a pod's metrics."""
    first_scrape = (batch.step - pod.first_step) * SCRAPES_PER_STEP
    scrapes = range(first_scrape, first_scrape + SCRAPES_PER_STEP)
    noise = [batch.random.random() for _ in scrapes]

    values = {name: [1] * SCRAPES_PER_STEP for name in CONSTANTS}
    for name, level in GAUGES.items():
        values[name] = [int(level * (1 + share / 20)) for share in noise]
    for name in COUNTERS:
        values[name] = [
            int(30 * scrape + 5 * share)
            for scrape, share in zip(scrapes, noise, strict=True)
        ]
    return values


def add_samples(batch: Batch) -> None:
    times_ms = batch.spread_times_ms(SCRAPES_PER_STEP)
    samples: list[Record] = []
    for service, pods in batch.pods.items():
        for pod in pods:
            target = {"source": "ledger", "job": service, "instance": pod.name}
            labels = pod.labels() | target | {"container": service}
            for name, values in generate_values(batch, pod).items():
                series = format_series(name, labels)
                samples += [
                    ("sample", time_ms, f"{series} {value}")
                    for time_ms, value in zip(times_ms, values, strict=True)
                ]

    text = "".join(f"{sample} {time_ms}\n" for _, time_ms, sample in samples)
    batch.records += samples
    batch.uploads.append(Upload("/api/v1/import/prometheus", text, "text/plain"))


def add_lines(batch: Batch) -> None:
    entries: dict[Pod, list[list[str]]] = {}
    for request in batch.requests:
        level = "error" if request.has_failed else "info"
        for pod in (request.gateway, request.backend):
            line = (
                f"level={level} pod={pod.name} route={request.route} "
                f"duration_ms={request.duration_ms} trace_id={request.trace_id}"
            )
            entries.setdefault(pod, []).append([str(request.time_ms * 10**6), line])
            batch.records.append(("line", request.time_ms, line))

    streams = [
        {"stream": pod.labels() | {"service_name": pod.service}, "values": values}
        for pod, values in entries.items()
    ]
    batch.uploads.append(Upload("/loki/api/v1/push", json.dumps({"streams": streams})))


def add_spans(batch: Batch) -> None:
    spans: dict[Pod, list[dict[str, Any]]] = {}
    for request in batch.requests:
        calls = [
            (request.gateway, SERVER_SPAN),
            (request.gateway, CLIENT_SPAN),
            (request.backend, SERVER_SPAN),
        ]
        parent_id = ""
        for depth, (pod, kind) in enumerate(calls):
            span_id = f"{request.trace_id[:15]}{depth}"
            start_ms = request.time_ms + depth
            end_ms = request.time_ms + request.duration_ms - depth
            span = {
                "traceId": request.trace_id,
                "spanId": span_id,
                "parentSpanId": parent_id,
                "name": f"GET {request.route}",
                "kind": kind,
                "startTimeUnixNano": str(start_ms * 10**6),
                "endTimeUnixNano": str(end_ms * 10**6),
                "status": {"code": ERROR_STATUS if request.has_failed else 0},
            }
            spans.setdefault(pod, []).append(span)
            batch.records.append(("span", start_ms, span_id))
            parent_id = span_id

    resources = [
        {"resource": pod.resource(), "scopeSpans": [{"spans": pod_spans}]}
        for pod, pod_spans in spans.items()
    ]
    batch.uploads.append(Upload("/v1/traces", json.dumps({"resourceSpans": resources})))


def add_profiles(batch: Batch) -> None:
    times_ms = batch.spread_times_ms(len(batch.pods))
    for time_ms, pods in zip(times_ms, batch.pods.values(), strict=True):
        pod = batch.random.choice(pods)
        counts = [batch.random.randint(1, 1000) for _ in range(STACKS_PER_PROFILE)]
        # Each version has new symbols.
        stacks = "".join(
            f"main;serve;handler_{index % 8};work_{pod.version}_{index} {count}\n"
            for index, count in enumerate(counts)
        )

        name = f"{pod.service}{{pod={pod.name}}}"
        parameters = {"name": name, "from": time_ms, "until": time_ms + 10_000}
        path = f"/ingest?{urllib.parse.urlencode(parameters)}"
        batch.records.append(("profile", time_ms, str(sum(counts))))
        batch.uploads.append(Upload(path, stacks, "text/plain"))
