"""Generates the data of the part `cold`: metrics, and requests to a shop, each with one trace and several log lines."""

import hashlib
import itertools
import json
import random
from collections.abc import Iterator
from typing import Any

DAY_S = 86_400
SCRAPE_INTERVAL_S = 15
INSTANCES = 8
BUCKET_BOUNDS = ["0.05", "0.1", "0.5", "1", "+Inf"]
TRACES_PER_DAY = 5000
TRACES_PER_WRITE = 1000
# Each service adds one span and one log line to a request.
SERVICES = ["frontend", "cart", "checkout", "payment", "database"]
ROUTES = ["/api/cart", "/api/checkout", "/api/orders", "/api/products", "/api/search"]
ERROR_RATIO = 0.002


def generate_days(start_s: int, days: int) -> Iterator[bytes]:
    """Yields each day's samples as JSON lines. The counters are reset at midnight."""
    rng = random.Random(1)
    scrapes = DAY_S // SCRAPE_INTERVAL_S
    for day_s in range(start_s, start_s + days * DAY_S, DAY_S):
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


def trace_id(day_s: int, number: int) -> str:
    return hashlib.sha256(f"{day_s} {number}".encode()).hexdigest()[:32]


def attributes(values: dict[str, str]) -> list[dict[str, Any]]:
    return [{"key": key, "value": {"stringValue": v}} for key, v in values.items()]


def generate_request(
    rng: random.Random, day_s: int, number: int
) -> Iterator[tuple[str, dict[str, Any], list[Any]]]:
    """Yields each service of a request with its span and its log record."""
    trace, parent = trace_id(day_s, number), ""
    start_ns = int(
        (day_s + (number + rng.random()) * (DAY_S - 60) / TRACES_PER_DAY) * 1e9
    )
    duration_ns = int(rng.lognormvariate(17.5, 0.8))
    route, user = rng.choice(ROUTES), f"user-{rng.randrange(100_000)}"
    address = f"10.{rng.randrange(8)}.{rng.randrange(256)}.{rng.randrange(256)}"
    for service in SERVICES:
        failed = rng.random() < ERROR_RATIO
        status, span_id = "500" if failed else "200", f"{rng.getrandbits(64):016x}"
        values = {"http.route": route, "http.status_code": status, "user.id": user}
        span = {
            "traceId": trace,
            "spanId": span_id,
            "parentSpanId": parent,
            "name": f"GET {route}",
            "kind": 2,
            "startTimeUnixNano": str(start_ns),
            "endTimeUnixNano": str(start_ns + duration_ns),
            "status": {"code": 2 if failed else 0},
            "attributes": attributes(values),
        }
        outcome = (
            'error msg="upstream timeout"' if failed else 'info msg="request served"'
        )
        line = (
            f"level={outcome} route={route} status={status} user={user} client={address} "
            f"bytes={rng.randrange(200, 20_000)} duration={duration_ns / 1e6:.3f}ms"
        )
        yield service, span, [str(start_ns + duration_ns), line, {"trace_id": trace}]
        parent, start_ns = span_id, start_ns + rng.randrange(duration_ns // 10)
        duration_ns = int(duration_ns * rng.uniform(0.4, 0.9))


def generate_writes(day_s: int) -> Iterator[tuple[str, bytes]]:
    """Yields the path and the JSON body of each write of one day."""
    rng = random.Random(day_s)
    for first in range(0, TRACES_PER_DAY, TRACES_PER_WRITE):
        spans: dict[str, list[Any]] = {service: [] for service in SERVICES}
        records: dict[str, list[Any]] = {service: [] for service in SERVICES}
        for number in range(first, first + TRACES_PER_WRITE):
            for service, span, record in generate_request(rng, day_s, number):
                spans[service].append(span)
                records[service].append(record)
        resources = [
            {
                "resource": {"attributes": attributes({"service.name": service})},
                "scopeSpans": [{"spans": spans[service]}],
            }
            for service in SERVICES
        ]
        streams = [
            {"stream": {"service_name": service}, "values": records[service]}
            for service in SERVICES
        ]
        yield "/v1/traces", json.dumps({"resourceSpans": resources}).encode()
        yield "/loki/api/v1/push", json.dumps({"streams": streams}).encode()
