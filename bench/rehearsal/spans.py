"""Encodes the ledger's traces, and compares their structure and their span metrics with the ledger.

A trace has a root span whose fields have default values, a call from `ledger` to `ledger-store` with both of its spans, and a call from
`ledger-job` to `ledger-store` without a server span.
"""

import struct

from bench.rehearsal.client import Client

SPANS_PER_TRACE = 4
SERVER_KIND = 2
CLIENT_KIND = 3
DURATION_NS = 5 * 10**6

# Matches the server span of each trace, if it and its ancestors are intact.
CALL_QUERY = (
    '{resource.service.name="ledger" && name="" && kind=unspecified && status=unset}'
    ' > {resource.service.name="ledger" && name="put" && kind=client}'
    ' > {resource.service.name="ledger-store" && name="put" && kind=server && span.table="records"}'
)
SERVER_SLOT = 2

# A data node that mistakes the marker of a late span for a span adds an edge to `unknown_service`.
EDGES = 'traces_service_graph_request_total{server=~"ledger.*|unknown_service"}'
CALLS = 'traces_spanmetrics_calls_total{service=~"ledger.*"}'
# The increments of one trace, by service and by edge.
COUNTS_PER_TRACE = {
    "ledger": 2,
    "ledger-store": 1,
    "ledger-job": 1,
    "ledger > ledger-store": 1,
    "ledger-job > ledger-store": 1,
}

# A protobuf field's number and value. An integer is a varint, and a list is a message.
Field = tuple[int, "int | bytes | str | Fixed64 | list[Field]"]


class Fixed64(int):
    """A protobuf value of the type `fixed64`."""


def encode_varint(value: int) -> bytes:
    if value < 0x80:
        return bytes([value])
    return bytes([value & 0x7F | 0x80]) + encode_varint(value >> 7)


def encode_message(fields: list[Field], is_reversed: bool) -> bytes:
    """Encodes all `fields`, even those with default values, which a protobuf library would omit."""
    encoded = b""
    for number, value in reversed(fields) if is_reversed else fields:
        if isinstance(value, list):
            value = encode_message(value, is_reversed)
        elif isinstance(value, str):
            value = value.encode()

        if isinstance(value, Fixed64):
            wire_type, payload = 1, struct.pack("<Q", value)
        elif isinstance(value, int):
            wire_type, payload = 0, encode_varint(value)
        else:
            wire_type, payload = 2, encode_varint(len(value)) + value
        encoded += encode_varint(number << 3 | wire_type) + payload
    return encoded


def key_value(key: str, value: str) -> list[Field]:
    return [(1, key), (2, [(1, value)])]


def format_span_id(serial: int, slot: int) -> str:
    return f"{serial:08x}{slot + 1:08x}"


def is_server_span(span_id: str) -> bool:
    return span_id[8:] == format_span_id(0, SERVER_SLOT)[8:]


def encode_trace(serial: int, time_ms: int) -> bytes:
    """Returns an OTLP request. Every other one has its fields in reverse order, like those of the OpenTelemetry Collector."""
    ids = [
        bytes.fromhex(format_span_id(serial, slot)) for slot in range(SPANS_PER_TRACE)
    ]
    start_ns = time_ms * 10**6

    def resource_spans(
        service: str, slot: int, parent: bytes, name: str, kind: int, *attributes: Field
    ) -> Field:
        span: list[Field] = [
            # The trace IDs are the same in all tenants.
            (1, (serial % 10**7).to_bytes(16, "big")),
            (2, ids[slot]),
            (4, parent),
            (5, name),
            (6, kind),
            (7, Fixed64(start_ns)),
            (8, Fixed64(start_ns + DURATION_NS)),
            *attributes,
            (15, []),
        ]
        resource: list[Field] = [(1, key_value("service.name", service))]
        return 1, [(1, resource), (2, [(2, span)])]

    table = (9, key_value("table", "records"))
    peer = (9, key_value("peer.service", "ledger-store"))
    request = [
        resource_spans("ledger", 0, b"", "", 0),
        resource_spans("ledger", 1, ids[0], "put", CLIENT_KIND),
        resource_spans("ledger-store", SERVER_SLOT, ids[1], "put", SERVER_KIND, table),
    ]
    # The service graph of 0.3.0 ignores `peer.service` in reverse order.
    lone_call = [resource_spans("ledger-job", 3, ids[0], "put", CLIENT_KIND, peer)]

    encoded = encode_message(request, is_reversed=serial % 2 == 1)
    return encoded + encode_message(lone_call, is_reversed=False)


def read_counts(reader: Client) -> dict[str, float]:
    """Returns the totals of the span metrics, with the keys of `COUNTS_PER_TRACE`."""
    # The connection type of a call without a server span depends on the release, so an edge can have a series that has ended.
    calls = reader.query(f"sum by (service) (last_over_time({CALLS}[1d]))")
    edges = reader.query(f"sum by (client, server) (last_over_time({EDGES}[1d]))")

    counts = {}
    for series in calls + edges:
        key = " > ".join(value for _, value in sorted(series["metric"].items()))
        counts[key] = float(series["value"][1])
    return counts
