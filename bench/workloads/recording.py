"""Reads recorded OTLP export requests, and moves their timestamps."""

from collections.abc import Iterator

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span

Request = ExportLogsServiceRequest | ExportTraceServiceRequest
Record = LogRecord | Span

SECOND_NS = 10**9


def resource_groups(request: Request) -> Iterator[tuple[Resource, list[Record]]]:
    """Yields each resource of a request with its log records or spans."""
    if isinstance(request, ExportLogsServiceRequest):
        for group in request.resource_logs:
            yield (
                group.resource,
                [line for scope in group.scope_logs for line in scope.log_records],
            )
    else:
        for group in request.resource_spans:
            yield (
                group.resource,
                [span for scope in group.scope_spans for span in scope.spans],
            )


def records(request: Request) -> list[Record]:
    return [record for _, group in resource_groups(request) for record in group]


def string_attributes(resource: Resource) -> dict[str, str]:
    return {pair.key: pair.value.string_value for pair in resource.attributes}


def shift(record: Record, offset_ns: int) -> None:
    if isinstance(record, Span):
        record.start_time_unix_nano += offset_ns
        record.end_time_unix_nano += offset_ns
        for event in record.events:
            if event.time_unix_nano:
                event.time_unix_nano += offset_ns
        return
    if record.time_unix_nano:
        record.time_unix_nano += offset_ns
    if record.observed_time_unix_nano:
        record.observed_time_unix_nano += offset_ns
