"""The data of the differential test, as the write requests that carry it."""

import json
import math
import random
import runpy
import struct
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.proto.common.v1.common_pb2 import (
    AnyValue,
    InstrumentationScope,
    KeyValue,
)
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status
from sql_client import SECOND_NS, length_delimited, varint

DURATION_S = 3 * 3600
TRACES = 1000
# The number of requests per signal. The server flushes after two thirds of them.
REQUESTS = 6
STALE_MARKER = struct.pack("<Q", 0x7FF0000000000002)
SERVICES = ["frontend", "cart", "checkout", "payment", "search", "Cart", "订单", None]
OPERATIONS = [
    "GET /cart",
    "GET /items/{id}",
    "POST /pay",
    "SELECT orders",
    "send_mail",
    "send-mail",
    "größe 100%",
    "",
]
ROUTES = ["/cart", "/items/{id}", "/pay", "/a_b", "/a%b", "/größe", ""]
# The same text or number in several types, which `->>` and the conditions of a scan must treat alike.
MIXED_VALUES = [
    1,
    "1",
    1.0,
    "1.0",
    True,
    "true",
    "01",
    -7,
    "null",
    None,
    b"\x00\xff",
    math.nan,
    math.inf,
    [1],
    "[1]",
]
MESSAGES = [
    "request served from the cache of the nearest region",
    "Timeout while calling the upstream service",
    "timeout after 30s, the request will be retried with backoff",
    "disk is 100% full",
    "disk is 1000 blocks from full",
    "user_id is missing",
    "user-id is missing",
    "cannot open C:\\temp\\cart.db",
    'it\'s a "quoted", multi-line\nmessage\twith a tab',
    "Größe überschritten: 注文 🛒",
    "=SUM(A1:A9)",
    "a.c (x|y) [z]*",
]


@dataclass
class Dataset:
    """Write requests as (path, body), and the samples in them."""

    flushed: list[tuple[str, bytes]] = field(default_factory=list)
    unflushed: list[tuple[str, bytes]] = field(default_factory=list)
    # (labels, time in milliseconds, value), without stale markers.
    samples: list[tuple[dict[str, str], int, float]] = field(default_factory=list)


def any_value(value: object) -> AnyValue:
    """Converts a Python value to an OTLP value of the same type."""
    if isinstance(value, list):
        return AnyValue(array_value={"values": [any_value(item) for item in value]})
    if isinstance(value, dict):
        return AnyValue(kvlist_value={"values": key_values(value)})
    names = {
        str: "string_value",
        bool: "bool_value",
        int: "int_value",
        float: "double_value",
        bytes: "bytes_value",
    }
    return AnyValue() if value is None else AnyValue(**{names[type(value)]: value})


def key_values(attributes: dict[str, Any]) -> list[KeyValue]:
    """Converts a dictionary to OTLP attributes."""
    return [
        KeyValue(key=key, value=any_value(value)) for key, value in attributes.items()
    ]


def resource(service: str | None, pod: int) -> Resource:
    """Returns the resource of a pod. Span metrics are off, because they would add rows to `samples`."""
    attributes: dict[str, Any] = {"tricord.span_metrics": False}
    if service:
        attributes |= {
            "service.name": service,
            "k8s.pod.name": f"{service}-{pod}",
            "service.version": f"1.{pod}",
        }
    return Resource(attributes=key_values(attributes))


class Generator:
    """Generates the same data for the same seed and start time."""

    def __init__(self, seed: int, start_s: int) -> None:
        self.random = random.Random(seed)
        self.start_ns = start_s * SECOND_NS
        # For each request, the records by (service, pod).
        self.spans: list[dict[tuple[str | None, int], list[Span]]] = [
            {} for _ in range(REQUESTS)
        ]
        self.logs: list[dict[tuple[str | None, int], list[LogRecord]]] = [
            {} for _ in range(REQUESTS)
        ]

    def some(self, attributes: dict[str, Any]) -> list[KeyValue]:
        """Returns about two thirds of the attributes."""
        return key_values(
            {
                key: value
                for key, value in attributes.items()
                if self.random.random() < 0.65
            }
        )

    def new_span(self, trace_id: bytes, parent: Span | None) -> Span:
        """Returns a span. Many times and durations are round numbers, so that sorting meets ties."""
        rng = self.random
        if parent:
            start_ns = parent.start_time_unix_nano + rng.choice(
                [0, 1, rng.randrange(SECOND_NS)]
            )
        else:
            start_ns = (
                self.start_ns
                + rng.randrange(DURATION_S) * SECOND_NS
                + rng.choice([0, rng.randrange(SECOND_NS)])
            )
        duration_ns = rng.choice(
            [
                0,
                rng.randrange(1, 6) * SECOND_NS,
                *[int(rng.lognormvariate(16, 1.5))] * 6,
            ]
        )
        span = Span(
            trace_id=trace_id,
            span_id=rng.randbytes(8),
            name=rng.choice(OPERATIONS),
            kind=rng.randrange(6),
        )
        span.parent_span_id = parent.span_id if parent else b""
        span.start_time_unix_nano, span.end_time_unix_nano = (
            start_ns,
            start_ns + duration_ns,
        )
        span.status.code = rng.choice([0, 0, 0, 0, 1, 1, 2])
        if span.status.code == Status.STATUS_CODE_ERROR:
            span.status.message = rng.choice(["", "deadline exceeded", "card declined"])
        attributes = {
            "http.route": rng.choice(ROUTES),
            "http.status_code": rng.choice([200, 200, 200, 404, 500, "500"]),
            "user.id": f"user-{rng.randrange(300)}",
            "amount": rng.randrange(-5000, 50000) / 100,
            "cached": rng.random() < 0.3,
            "mixed": rng.choice(MIXED_VALUES),
        }
        if rng.random() < 0.2:
            attributes |= {
                "tags": ["a", 'b"c', rng.randrange(3)],
                "nested": {"z": 1, "a": {"b": "ü\n"}},
            }
            attributes |= {
                "größe": "groß",
                "user_id": "underscore",
                "service.version": "span",
                "big": 2**63 - 1,
            }
        span.attributes.extend(self.some(attributes))
        for index in range(rng.choice([0, 0, 0, 0, 1, 2])):
            name, details = (
                rng.choice(["exception", "retry"]),
                self.some({"exception.type": "IOError", "n": index}),
            )
            span.events.add(
                name=name, time_unix_nano=start_ns + index, attributes=details
            )
        if rng.random() < 0.1:
            span.links.add(
                trace_id=rng.randbytes(16),
                span_id=rng.randbytes(8),
                attributes=self.some({"batch": 1}),
            )
        return span

    def add_trace(self) -> None:
        """Adds a trace and its logs. Some traces are split over requests, and some spans are sent twice."""
        rng = self.random
        trace_id = rng.choice([b"\0\0", rng.randbytes(2)]) + rng.randbytes(14)
        request, is_split, is_sampled = (
            rng.randrange(REQUESTS),
            rng.random() < 0.3,
            rng.random() < 0.1,
        )
        spans: list[Span] = []
        for _ in range(rng.randrange(1, 10)):
            span = self.new_span(trace_id, rng.choice(spans) if spans else None)
            span.trace_state = "ot=th:c" if is_sampled else ""
            spans.append(span)
            pod = (rng.choice(SERVICES), rng.randrange(2))
            requests = [rng.randrange(REQUESTS) if is_split else request]
            # A lost span leaves its children without a parent, and its logs without a span.
            requests = rng.choices(
                [requests, [*requests, rng.randrange(REQUESTS)], []], [90, 7, 3]
            )[0]
            for index in requests:
                self.spans[index].setdefault(pod, []).append(span)
            for _ in range(rng.choice([0, 0, 1, 2]) if pod[0] else 0):
                self.add_log(
                    pod,
                    span.start_time_unix_nano
                    + rng.choice([0, rng.randrange(SECOND_NS)]),
                    span,
                )

    def add_log(
        self, pod: tuple[str | None, int], time_ns: int, span: Span | None
    ) -> None:
        """Adds a log record, and sometimes an equal record, which is not a duplicate."""
        rng = self.random
        line = f"{rng.choice(MESSAGES)} took={rng.randrange(500)}ms request={rng.randbytes(24).hex()}"
        if rng.random() < 0.2:
            line = json.dumps(
                {
                    "event": rng.choice(["order", "refund"]),
                    "total": rng.randrange(900),
                    "ok": True,
                }
            )
        elif rng.random() < 0.1:
            line = rng.choice(MESSAGES)
        record = LogRecord(time_unix_nano=time_ns, body=any_value(line))
        record.severity_text = rng.choice(
            ["debug", "info", "info", "info", "warn", "error"]
        )
        record.attributes.extend(
            self.some(
                {"user.id": f"user-{rng.randrange(300)}", "attempt": rng.randrange(4)}
            )
        )
        if span:
            record.trace_id, record.span_id = (
                span.trace_id,
                span.span_id if rng.random() < 0.9 else b"",
            )
        self.logs[rng.randrange(REQUESTS)].setdefault(pod, []).extend(
            [record] * rng.choices([1, 2], [97, 3])[0]
        )

    def add_samples(self, dataset: Dataset) -> list[bytes]:
        """Adds the samples to the dataset, and returns their remote write requests."""
        rng, bodies = self.random, [b""] * REQUESTS
        series = [
            {"__name__": "special_values"},
            {"__name__": "special_values", "job": "cart", "zone": "zürich"},
        ]
        for name in ["requests_total", "memory_bytes", "temperature"]:
            for job, pod in [
                ("cart", 0),
                ("cart", 1),
                ("payment", 0),
                ("search", 0),
                ("search", 1),
            ]:
                zone = {"zone": f"zone-{pod}"} if job != "search" else {}
                series.append(
                    {"__name__": name, "instance": f"{job}-{pod}", "job": job, **zone}
                )
        for labels in series:
            points, total = [b""] * REQUESTS, 0.0
            for offset_s in range(0, DURATION_S, 60):
                time_ms = (
                    self.start_ns // 10**6
                    + offset_s * 1000
                    + rng.choice([0, 0, 1, 999])
                )
                total += rng.randrange(50)
                value = {
                    "requests_total": total,
                    "memory_bytes": float(rng.randrange(1, 40) << 20),
                    "temperature": rng.gauss(5, 20),
                    "special_values": rng.choice(
                        [math.nan, math.inf, -math.inf, 0.0, 1.5, 1e300, 5e-324]
                    ),
                }[labels["__name__"]]
                is_stale = rng.random() < 0.03
                if not is_stale:
                    dataset.samples.append((labels, time_ms, value))
                point = (
                    b"\x09"
                    + (STALE_MARKER if is_stale else struct.pack("<d", value))
                    + b"\x10"
                    + varint(time_ms)
                )
                points[offset_s * REQUESTS // DURATION_S] += length_delimited(2, point)
            pairs = [
                length_delimited(1, k.encode()) + length_delimited(2, v.encode())
                for k, v in labels.items()
            ]
            for index in range(REQUESTS):
                bodies[index] += length_delimited(
                    1, b"".join(length_delimited(1, p) for p in pairs) + points[index]
                )
        return bodies

    def generate(self) -> Dataset:
        """Returns the whole dataset."""
        rng, dataset = self.random, Dataset()
        for _ in range(TRACES):
            self.add_trace()
            for _ in range(2):
                time_ns = self.start_ns + rng.randrange(0, DURATION_S, 30) * SECOND_NS
                self.add_log(
                    (rng.choice([*SERVICES[:-1], "cron"]), rng.randrange(2)),
                    time_ns,
                    None,
                )
        scopes = [
            InstrumentationScope(),
            InstrumentationScope(
                name="http", version="2.1", attributes=key_values({"a": 1})
            ),
        ]
        for index, samples in enumerate(self.add_samples(dataset)):
            traces, logs = ExportTraceServiceRequest(), ExportLogsServiceRequest()
            for pod, spans in self.spans[index].items():
                traces.resource_spans.add(resource=resource(*pod)).scope_spans.add(
                    scope=scopes[pod[1]], spans=spans
                )
            for pod, records in self.logs[index].items():
                logs.resource_logs.add(resource=resource(*pod)).scope_logs.add(
                    log_records=records
                )
            requests = (
                dataset.flushed if index < REQUESTS * 2 // 3 else dataset.unflushed
            )
            requests += [
                ("/v1/traces", traces.SerializeToString()),
                ("/v1/logs", logs.SerializeToString()),
            ]
            requests.append(("/api/v1/write", samples))
        # A client retries the first request of each signal after the flush.
        dataset.unflushed += dataset.flushed[:3]
        return dataset


def read_incident(directory: Path, case_id: str, start_s: int) -> Dataset:
    """Returns the spans and logs of a recorded incident, which `load.py` in the directory encodes as OTLP."""
    loader = runpy.run_path(str(directory / "load.py"))
    cases = {case["id"]: case for case in loader["read_cases"]()}
    if case_id not in cases:
        raise SystemExit(f"unknown case {case_id}; choose one of {', '.join(cases)}")
    requests = []
    for index, name in enumerate(cases[case_id]["history"] + cases[case_id]["minutes"]):
        encoded = loader["encode"](loader["read_minute"](name), start_s + 60 * index)
        requests += [(path, body) for path, body in encoded if path != "/v1/metrics"]
    split = len(requests) * 2 // 3
    return Dataset(requests[:split], requests[split:])
