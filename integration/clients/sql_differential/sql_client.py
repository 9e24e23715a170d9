"""An HTTP client for Tricord's SQL and write APIs, and the comparison of its results with DuckDB's."""

import json
import math
import time
import urllib.error
import urllib.parse
import urllib.request
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import duckdb
import pyarrow as pa

Row = list[Any]

SECOND_NS = 10**9
FLOAT_TOLERANCE = 1e-9
WRITE_RETRY_TIMEOUT_S = 120
REQUEST_TIMEOUT_S = 900
PROTOBUF = {"Content-Type": "application/x-protobuf"}


class HttpError(Exception):
    """A response with an error status."""

    def __init__(self, status: int, body: str) -> None:
        super().__init__(f"status {status}: {body[:600]}")
        self.status = status


@dataclass
class SqlResult:
    """The response to a query."""

    rows: list[Row]  # Timestamps are Unix nanoseconds.
    rows_text: str  # The rows as the server encoded them.
    stats: dict[str, float]


@dataclass
class Server:
    """A tenant of a single process or a cluster."""

    url: str
    write_url: str
    tenant: str

    def request(
        self,
        method: str,
        url: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
    ) -> bytes:
        """Returns the body of a successful response."""
        request = urllib.request.Request(
            url, body, {"X-Scope-OrgID": self.tenant, **(headers or {})}, method=method
        )
        try:
            with urllib.request.urlopen(request, timeout=REQUEST_TIMEOUT_S) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            raise HttpError(error.code, error.read().decode(errors="replace")) from None

    def get(self, path: str, **parameters: object) -> bytes:
        """Sends a GET request to the query API."""
        return self.request(
            "GET", f"{self.url}{path}?{urllib.parse.urlencode(parameters)}"
        )

    def send_with_retries(
        self, method: str, url: str, body: bytes, headers: dict[str, str]
    ) -> bytes:
        """Repeats a write while the server is starting or overloaded."""
        deadline = time.monotonic() + WRITE_RETRY_TIMEOUT_S
        while True:
            try:
                return self.request(method, url, body, headers)
            except HttpError as error:
                if error.status != 503 or time.monotonic() > deadline:
                    raise
            time.sleep(0.2)

    def write(self, path: str, body: bytes) -> None:
        """Sends an OTLP or remote write request, and fails if any part of it is rejected."""
        headers = PROTOBUF
        if path == "/api/v1/write":
            headers, body = (
                {**PROTOBUF, "Content-Encoding": "snappy"},
                pa.compress(body, "snappy", asbytes=True),
            )
        response = self.send_with_retries("POST", self.write_url + path, body, headers)
        if response not in (b"", length_delimited(1, b"")):
            raise ValueError(f"{path} rejected part of a request: {response!r}")

    def upload(self, table: str, rows: list[dict[str, Any]]) -> None:
        """Creates or replaces a tag table."""
        self.send_with_retries(
            "PUT", f"{self.url}/api/v1/tags/{table}", json.dumps(rows).encode(), {}
        )

    def admin(self, action: str) -> None:
        """Runs `flush` or `merge` on all data nodes."""
        self.request("POST", f"{self.url}/api/v1/admin/{action}", b"")

    def sql_bytes(self, query: str, **parameters: str) -> bytes:
        """Returns the body of the response to a query."""
        form = urllib.parse.urlencode(
            {"query": query, "partial_response": "deny", **parameters}
        )
        return self.request("POST", f"{self.url}/api/v1/sql", form.encode())

    def sql(self, query: str, **parameters: str) -> SqlResult:
        """Runs a query with JSON output."""
        text = self.sql_bytes(query, **parameters).decode()
        data = json.loads(text)["data"]
        start = text.index('"rows":') + len('"rows":')
        _, end = json.JSONDecoder().raw_decode(text, start)
        parsers = {"timestamp": parse_time, "float": float, "decimal": float}
        for index, column in enumerate(data["columns"]):
            if parse := parsers.get(column["type"]):
                for row in data["rows"]:
                    row[index] = None if row[index] is None else parse(row[index])
        return SqlResult(data["rows"], text[start:end], data["stats"])


def varint(number: int) -> bytes:
    """Encodes a non-negative protobuf integer."""
    return (
        bytes([number])
        if number < 0x80
        else bytes([number & 0x7F | 0x80]) + varint(number >> 7)
    )


def length_delimited(number: int, payload: bytes) -> bytes:
    """Encodes a protobuf field that holds a string or a message."""
    return varint(number << 3 | 2) + varint(len(payload)) + payload


def format_time(time_ns: int) -> str:
    """Formats Unix nanoseconds in RFC 3339."""
    seconds, fraction = divmod(time_ns, SECOND_NS)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{fraction:09}Z"


def parse_time(text: str) -> int:
    """Parses an RFC 3339 time in UTC as Unix nanoseconds."""
    seconds, _, fraction = text.removesuffix("Z").partition(".")
    return int(datetime.fromisoformat(seconds + "Z").timestamp()) * SECOND_NS + int(
        fraction.ljust(9, "0")
    )


def connect_duckdb() -> duckdb.DuckDBPyConnection:
    """Opens an in-memory database that follows PostgreSQL where DuckDB's defaults differ."""
    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    database.execute(
        "SET default_null_order = 'nulls_last_on_asc_first_on_desc'; SET integer_division = true"
    )
    database.execute(
        "CREATE MACRO date_bin(width, time) AS time_bucket(width, time, TIMESTAMP '1970-01-01')"
    )
    return database


def arrow_rows(table: pa.Table) -> list[Row]:
    """Converts a table to the form of `SqlResult.rows`."""

    def values(column: pa.ChunkedArray) -> list[Any]:
        if pa.types.is_timestamp(column.type):
            return (
                column.cast(pa.timestamp("ns", column.type.tz))
                .cast(pa.int64())
                .to_pylist()
            )
        return [
            plain_number(value) if isinstance(value, Decimal) else value
            for value in column.to_pylist()
        ]

    return [list(row) for row in zip(*map(values, table.columns), strict=True)]


def plain_number(value: Decimal) -> int | float:
    """Converts a decimal, which is the type of DuckDB's integer sums."""
    return int(value) if value.as_tuple().exponent == 0 else float(value)


def is_equal(left: object, right: object) -> bool:
    """Compares floats with a tolerance, and all other values exactly."""
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(is_equal, left, right))
    if {type(left), type(right)} in ({float}, {float, int}):
        both_nan = math.isnan(left) and math.isnan(right)
        return both_nan or math.isclose(
            left, right, rel_tol=FLOAT_TOLERANCE, abs_tol=FLOAT_TOLERANCE
        )
    return type(left) is type(right) and left == right


def sort_rows(rows: list[Row]) -> list[Row]:
    """Sorts rows in an order that does not depend on rounding errors."""

    def key(row: Row) -> list[str]:
        return [
            f"{value:.6g}" if type(value) is float else repr(value) for value in row
        ]

    return sorted(rows, key=key)


def find_difference(
    actual: list[Row], expected: list[Row], is_ordered: bool
) -> str | None:
    """Describes the first difference between two results, if there is one."""
    if not is_ordered:
        actual, expected = sort_rows(actual), sort_rows(expected)
    sizes = f"{len(actual)} rows, expected {len(expected)}"
    for index, (left, right) in enumerate(zip(actual, expected, strict=False)):
        if not is_equal(left, right):
            return f"{sizes}; row {index} is\n      {left!r:.600}\n    expected\n      {right!r:.600}"
    return None if len(actual) == len(expected) else sizes
