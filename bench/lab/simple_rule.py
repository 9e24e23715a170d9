"""A simple root cause rule on the recorded spans, as a point of comparison for Tricord's score."""

from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path
from statistics import mean
from urllib.parse import urlsplit

from bench.lab.recorder import read_frames
from bench.workloads.recording import (
    SECOND_NS,
    ExportTraceServiceRequest,
    Span,
    resource_groups,
    string_attributes,
)

# A rise is substantial if it reaches the minimum, and the value is at least MIN_RATIO times the expected value.
MIN_EXTRA_FAILURES = 3
MIN_EXTRA_SELF_TIME_S = 3
MIN_RATIO = 2


@dataclass
class Observation:
    """A span, attributed to its service or peer."""

    name: str
    end_s: float
    is_deepest_failure: bool
    self_time_s: float


def is_failed(span: Span) -> bool:
    return span.status.code == span.status.STATUS_CODE_ERROR


def observe(service: str, span: Span, children: list[Span]) -> Observation:
    peer = None
    if span.kind == Span.SPAN_KIND_CLIENT and not children:
        attributes = string_attributes(span)
        peer = attributes.get("server.address") or attributes.get("net.peer.name")
        peer = peer or urlsplit(attributes.get("http.url", "")).hostname

    # The application makes its calls sequentially, so children do not overlap.
    end_ns = span.end_time_unix_nano
    children_ns = sum(
        max(0, min(child.end_time_unix_nano, end_ns) - child.start_time_unix_nano)
        for child in children
    )
    self_time_s = (end_ns - span.start_time_unix_nano - children_ns) / SECOND_NS
    is_deepest = is_failed(span) and not any(map(is_failed, children))
    return Observation(peer or service, end_ns / SECOND_NS, is_deepest, self_time_s)


def read_period(
    file: Path, start_s: float, end_s: float, delay_s: float
) -> dict[str, list[Observation]]:
    """Returns the spans that ended in a period and had arrived `delay_s` after it, by name."""
    spans = []
    children = defaultdict(list)
    for frame in read_frames(file):
        is_due = start_s - delay_s <= frame.arrival_s <= end_s + delay_s
        if frame.path == "/v1/traces" and is_due:
            request = ExportTraceServiceRequest.FromString(frame.body)
            for resource, group in resource_groups(request):
                service = string_attributes(resource)["service.name"]
                for span in group:
                    spans.append((service, span))
                    children[span.parent_span_id].append(span)

    period = defaultdict(list)
    for service, span in spans:
        observation = observe(service, span, children[span.span_id])
        if start_s <= observation.end_s < end_s:
            period[observation.name].append(observation)
    return period


def rank_suspects(
    baseline: dict[str, list[Observation]], window: dict[str, list[Observation]]
) -> list[str]:
    """Returns the names with a substantial rise in failures and then in self time, largest rise first."""
    suspects = []
    for measure, minimum in (
        (lambda span: span.is_deepest_failure, MIN_EXTRA_FAILURES),
        (lambda span: span.self_time_s, MIN_EXTRA_SELF_TIME_S),
    ):
        rises = Counter()
        for name, spans in window.items():
            # Scaling by the span count keeps a change in traffic from counting as a rise.
            usual = mean(map(measure, baseline[name])) if name in baseline else 0
            expected = usual * len(spans)
            actual = sum(map(measure, spans))
            if actual >= max(expected + minimum, expected * MIN_RATIO):
                rises[name] = actual - expected
        suspects += [name for name, _ in rises.most_common() if name not in suspects]
    return suspects
