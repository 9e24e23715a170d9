"""Sends a recording to Tricord with shifted timestamps."""

import collections
import itertools
import re
import urllib.request
from pathlib import Path

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)

from bench.lab.recorder import SCRAPE_PATH, Frame, read_frames
from bench.workloads.recording import (
    SECOND_NS,
    ExportLogsServiceRequest,
    ExportTraceServiceRequest,
    records,
    shift,
)

# The frames of one signal that arrived within this period become one request.
BATCH_S = 30
# HAProxy reports a reload as a new start time, which must match the shifted timestamps.
START_TIME = re.compile(rb"(haproxy_process_start_time_seconds\S*) (\S+)")


def shift_metrics(body: bytes, offset_ns: int) -> bytes:
    request = ExportMetricsServiceRequest.FromString(body)
    scopes = (
        scope for group in request.resource_metrics for scope in group.scope_metrics
    )

    for metric in (metric for scope in scopes for metric in scope.metrics):
        for point in getattr(metric, metric.WhichOneof("data")).data_points:
            point.time_unix_nano += offset_ns
            if point.start_time_unix_nano:
                point.start_time_unix_nano += offset_ns
            for exemplar in getattr(point, "exemplars", ()):
                exemplar.time_unix_nano += offset_ns

    return request.SerializeToString()


def shift_body(frame: Frame, offset_s: int) -> bytes:
    if frame.path == SCRAPE_PATH:
        ending = b" %d\n" % ((frame.arrival_s + offset_s) * 1000)
        body = START_TIME.sub(
            lambda match: b"%s %d" % (match[1], float(match[2]) + offset_s), frame.body
        )
        return body.replace(b"\n", ending) + ending

    if frame.path == "/v1/metrics":
        return shift_metrics(frame.body, offset_s * SECOND_NS)

    is_logs = frame.path == "/v1/logs"
    message = ExportLogsServiceRequest if is_logs else ExportTraceServiceRequest
    request = message.FromString(frame.body)
    for record in records(request):
        shift(record, offset_s * SECOND_NS)
    return request.SerializeToString()


class Replay:
    """The progress of sending one lane's frames to one tenant."""

    def __init__(self, url: str, tenant: str, file: Path, offset_s: int) -> None:
        self.url = url.rstrip("/")
        self.tenant = tenant
        self.offset_s = offset_s
        self.pending = collections.deque(read_frames(file))

    def send_until(self, arrival_s: float) -> None:
        """Sends the frames that had arrived by `arrival_s`, which is an unshifted time."""
        due = []
        while self.pending and self.pending[0].arrival_s <= arrival_s:
            due.append(self.pending.popleft())

        for _, batch in itertools.groupby(
            due, lambda frame: frame.arrival_s // BATCH_S
        ):
            # Concatenated protobuf messages decode as one message with all their resources.
            bodies = collections.defaultdict(bytearray)
            for frame in batch:
                bodies[frame.path] += shift_body(frame, self.offset_s)

            for path, body in bodies.items():
                self.request(path, bytes(body))

    def request(self, path: str, body: bytes | None = None) -> bytes:
        content_type = "text/plain" if path == SCRAPE_PATH else "application/x-protobuf"
        headers = {"X-Scope-OrgID": self.tenant, "Content-Type": content_type}
        request = urllib.request.Request(self.url + path, body, headers)
        with urllib.request.urlopen(request, timeout=120) as response:
            return response.read()
