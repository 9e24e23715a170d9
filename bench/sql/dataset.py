"""Generates spans and logs with DuckDB, and encodes them as OTLP one column at a time."""

import itertools
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
from sql_client import SECOND_NS, length_delimited, varint

SPANS_PER_TRACE = 10
SPANS_PER_LOG = 5
RECORDS_PER_REQUEST = 20_000
KINDS = {"server": 2, "client": 3}
# The resource attributes, with `{}` for the name of the service.
RESOURCE = {
    "service.name": "{}",
    "service.version": "{}-1.4.0",
    "k8s.deployment.name": "{}",
    "k8s.pod.name": "{}-7d9c6b5f4-x2k8q",
}

# The rows are in time order, and consecutive spans form a trace. The columns are those of Tricord's `spans`.
SPANS = """
WITH numbered AS (
    SELECT i, i // {per_trace} AS trace, i % {per_trace} AS position, hash(i, 1) AS a, hash(i, 2) AS b, hash(i, 3) AS c,
           {start_ns} + (i - {first}) // {per_trace} * {interval_ns} + position * 1000000 + (c % 1000000)::BIGINT AS time_ns
    FROM range({first}, {first} + {count}) AS numbers (i))
SELECT make_timestamp_ns(time_ns) AS time, md5(trace::VARCHAR) AS trace_id, printf('%016x', hash(i + 1)) AS span_id,
       CASE WHEN position > 0 THEN printf('%016x', hash(i + 1 - position + (position - 1) // 2)) END AS parent_span_id,
       'service-' || (a % 20) AS service_name, 'operation-' || (a // 20 % 50) AS name,
       CASE WHEN position % 2 = 0 THEN 'server' ELSE 'client' END AS kind,
       CASE WHEN b % 200 = 0 THEN 'error' ELSE 'unset' END AS status,
       exp(11 + (b // 200 % 1000003 + c // 1000000 % 1000003) * 5e-6)::BIGINT AS duration_ns,
       json_object('http.method', ['GET', 'GET', 'POST', 'PUT'][1 + (a // 1000 % 4)::INT],
                   'http.route', '/api/route-' || (a // 4000 % 100),
                   'http.status_code', CASE WHEN b % 200 = 0 THEN 500 WHEN b % 20 = 0 THEN 404 ELSE 200 END,
                   'user.id', printf('user-%06d', hash(trace, 4) % 100000))::VARCHAR AS attributes,
       time_ns
FROM numbered
"""
SPAN_COLUMNS = """
SELECT service_name, unhex(trace_id) AS trace_id, unhex(span_id) AS span_id, unhex(parent_span_id) AS parent_span_id,
       name, kind, status, time_ns, time_ns + duration_ns AS end_ns,
       json_extract_string(attributes, ['http.method', 'http.route', 'http.status_code', 'user.id']) AS attributes
FROM spans
"""
LOGS = f"""
SELECT service_name, trace_id, span_id, time_ns, CASE WHEN status = 'error' THEN 'error' ELSE 'info' END AS level,
       name || CASE WHEN status = 'error' THEN ' failed with a timeout' ELSE ' completed' END
            || ' duration_us=' || duration_ns // 1000 AS line
FROM spans WHERE hash(span_id) % {SPANS_PER_LOG} = 0
"""
LOG_COLUMNS = "SELECT * REPLACE (unhex(trace_id) AS trace_id, unhex(span_id) AS span_id, encode(line) AS line) FROM logs"


def write_parquet(
    database: duckdb.DuckDBPyConnection,
    directory: Path,
    numbers: range,
    times_s: range,
) -> None:
    """Writes the spans with the given numbers, spread over a time range, and their logs."""
    query = SPANS.format(
        per_trace=SPANS_PER_TRACE,
        start_ns=times_s.start * SECOND_NS,
        interval_ns=len(times_s) * SECOND_NS * SPANS_PER_TRACE // len(numbers),
        first=numbers.start,
        count=len(numbers),
    )
    directory.mkdir(parents=True, exist_ok=True)
    for table, rows in [("spans", query), ("logs", LOGS)]:
        path = str(directory / f"{table}.parquet")
        database.sql(rows).write_parquet(path)
        database.read_parquet(path).create_view(table)


def encode_distinct(column: pa.Array, encode: Callable[[Any], bytes]) -> pa.Array:
    """Encodes each distinct value of a column once."""
    encoded = column.dictionary_encode()
    return pa.array(
        [encode(value) for value in encoded.dictionary.to_pylist()], pa.binary()
    ).take(encoded.indices)


def concatenate(*columns: pa.Array | bytes) -> pa.Array:
    """Concatenates the values of each row. The result is NULL if any value is."""
    return pc.binary_join_element_wise(*columns, b"")


def bytes_field(number: int, column: pa.Array) -> pa.Array:
    """Encodes a column as a length-delimited field, which is omitted for NULL."""
    lengths = encode_distinct(pc.binary_length(column), varint)
    return concatenate(varint(number << 3 | 2), lengths, column).fill_null(b"")


def fixed64_field(number: int, column: pa.Array) -> pa.Array:
    """Encodes a column of integers on a little-endian machine."""
    return concatenate(
        varint(number << 3 | 1), column.view(pa.binary(8)).cast(pa.binary())
    )


def key_value(key: str, value: str | int) -> bytes:
    """Encodes an OTLP attribute."""
    encoded = (
        length_delimited(1, value.encode())
        if isinstance(value, str)
        else b"\x18" + varint(value)
    )
    return length_delimited(1, key.encode()) + length_delimited(2, encoded)


def encode_spans(batch: pa.RecordBatch) -> pa.Array:
    """Encodes each row of `SPAN_COLUMNS` as a span."""
    method, route, code, user = (
        pc.list_element(batch["attributes"], index) for index in range(4)
    )
    return concatenate(
        bytes_field(1, batch["trace_id"]),
        bytes_field(2, batch["span_id"]),
        bytes_field(4, batch["parent_span_id"]),
        bytes_field(5, batch["name"].cast(pa.binary())),
        encode_distinct(batch["kind"], lambda kind: b"\x30" + varint(KINDS[kind])),
        fixed64_field(7, batch["time_ns"]),
        fixed64_field(8, batch["end_ns"]),
        bytes_field(
            9, encode_distinct(method, lambda text: key_value("http.method", text))
        ),
        bytes_field(
            9, encode_distinct(route, lambda text: key_value("http.route", text))
        ),
        bytes_field(
            9,
            encode_distinct(
                code, lambda text: key_value("http.status_code", int(text))
            ),
        ),
        bytes_field(9, encode_distinct(user, lambda text: key_value("user.id", text))),
        encode_distinct(
            batch["status"],
            lambda status: (
                length_delimited(15, b"\x18\x02") if status == "error" else b""
            ),
        ),
    )


def encode_logs(batch: pa.RecordBatch) -> pa.Array:
    """Encodes each row of `LOG_COLUMNS` as a log record."""
    return concatenate(
        fixed64_field(1, batch["time_ns"]),
        bytes_field(3, batch["level"].cast(pa.binary())),
        bytes_field(5, bytes_field(1, batch["line"])),
        bytes_field(9, batch["trace_id"]),
        bytes_field(10, batch["span_id"]),
    )


def export_request(services: pa.Array, records: pa.Array) -> bytes:
    """Groups encoded spans or log records by service. Both signals use the same field numbers."""
    records, groups = bytes_field(2, records), []
    for service in services.unique().to_pylist():
        resource = b"".join(
            length_delimited(1, key_value(key, value.format(service)))
            for key, value in RESOURCE.items()
        )
        scope = b"".join(records.filter(pc.equal(services, service)).to_pylist())
        groups.append(
            length_delimited(
                1, length_delimited(1, resource) + length_delimited(2, scope)
            )
        )
    return b"".join(groups)


def write_requests(database: duckdb.DuckDBPyConnection) -> Iterator[tuple[str, bytes]]:
    """Returns the path and body of each request for the views `spans` and `logs`."""

    def requests(
        path: str, query: str, encode: Callable[[pa.RecordBatch], pa.Array]
    ) -> Iterator[tuple[str, bytes]]:
        for batch in database.sql(query).to_arrow_reader(RECORDS_PER_REQUEST):
            yield path, export_request(batch["service_name"], encode(batch))

    return itertools.chain(
        requests("/v1/traces", SPAN_COLUMNS, encode_spans),
        requests("/v1/logs", LOG_COLUMNS, encode_logs),
    )
