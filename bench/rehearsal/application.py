"""Forwards the telemetry of the fault lab's application to Tricord, as a collector with a queue would."""

import queue
from pathlib import Path

from bench.lab.network import Address
from bench.lab.recorder import Recorder
from bench.rehearsal.client import Client
from bench.rehearsal.report import check
from bench.workloads.recording import (
    SECOND_NS,
    ExportTraceServiceRequest,
    Span,
    resource_groups,
    string_attributes,
)


def scrape_job(job: str, host: str, address: Address) -> object:
    ip, port = address
    return {
        "job_name": job,
        "static_configs": [
            {"targets": [f"{ip}:{port}"], "labels": {"instance": f"{host}:{port}"}}
        ],
    }


def is_request(span: Span) -> bool:
    """Excludes calls without a parent, such as the connection attempts of a Redis client."""
    is_call = span.kind in (Span.SPAN_KIND_CLIENT, Span.SPAN_KIND_PRODUCER)
    return span.kind == Span.SPAN_KIND_SERVER or not (span.parent_span_id or is_call)


class Forwarder(Recorder):
    def __init__(self, address: Address) -> None:
        self.pending: queue.Queue[tuple[str, bytes]] = queue.Queue()
        self.scrape_jobs: list[object] = []
        # The start time of each acknowledged request to the gateway, and whether the request failed.
        self.gateway_requests: list[tuple[float, bool]] = []
        super().__init__(address, Path("application.frames"))

    def append(self, path: str, body: bytes) -> None:
        super().append(path, body)
        self.pending.put((path, body))

    def scrape_forever(self, job: str, host: str, address: Address) -> None:
        """Leaves the scraping to Tricord."""
        self.scrape_jobs.append(scrape_job(job, host, address))

    def forward_forever(self, client: Client) -> None:
        while True:
            path, body = self.pending.get()
            try:
                response = client.send(path, body, "application/x-protobuf")
                check(
                    not response,
                    f"{path} rejected data of the application: {response!r}",
                )
            except RuntimeError as error:
                check(False, f"a write of the application failed: {error}")

            if path == "/v1/traces":
                self._count_requests(body)

    def _count_requests(self, body: bytes) -> None:
        for resource, spans in resource_groups(
            ExportTraceServiceRequest.FromString(body)
        ):
            if string_attributes(resource)["service.name"] == "gateway":
                self.gateway_requests += [
                    (
                        span.start_time_unix_nano / SECOND_NS,
                        span.status.code == span.status.STATUS_CODE_ERROR,
                    )
                    for span in spans
                    if is_request(span)
                ]
