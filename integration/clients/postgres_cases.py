"""Queries and helpers that the tests of the PostgreSQL clients share."""

import time
from datetime import UTC, date, datetime, timedelta
from datetime import time as time_of_day
from decimal import Decimal

# Runs until it is canceled.
LONG_QUERY = (
    "SELECT count(*) FROM generate_series(1, 1000000) AS a(x), generate_series(1, 1000000) AS b(y)"
    " WHERE (x * y) % 1000003 = 7"
)

# An expression of each type, PostgreSQL's name for the type, and the value in Python.
TYPES = [
    ("true", "boolean", True),
    ("-2::smallint", "smallint", -2),
    ("70000::integer", "integer", 70000),
    ("9007199254740993", "bigint", 9007199254740993),
    ("1.5::real", "real", 1.5),
    ("'-Infinity'::double precision", "double precision", float("-inf")),
    ("'-12345.067'::numeric(10, 3)", "numeric(10, 3)", Decimal("-12345.067")),
    ("'ä\"b'", "text", 'ä"b'),
    ("'ab'::bytea", "bytea", b"ab"),
    ("'1999-12-31'::date", "date", date(1999, 12, 31)),
    ("'01:02:03.000004'::time", "time", time_of_day(1, 2, 3, 4)),
    (
        "'2026-01-02T03:04:05.678'::timestamp",
        "timestamp",
        datetime(2026, 1, 2, 3, 4, 5, 678000),
    ),
    (
        "'2026-01-02T03:04:05.123456789Z'::timestamptz",
        "timestamptz",
        datetime(2026, 1, 2, 3, 4, 5, 123456, UTC),
    ),
    ("interval '2 days 3.5 seconds'", "interval", timedelta(days=2, seconds=3.5)),
    ("ARRAY[1, NULL, 3]", "bigint[]", [1, None, 3]),
    ("ARRAY['a \"b\"', '', 'NULL']", "text[]", ['a "b"', "", "NULL"]),
    ("NULL", "text", None),
]


def check(actual, expected, context=""):
    assert actual == expected, f"{context}: expected {expected!r}, got {actual!r}"


def eventually(condition, timeout_s=30):
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "timeout"
        time.sleep(0.05)
