"""An embedded ClickHouse with the sort keys, codecs and indexes that the Collector's ClickHouse exporter uses."""

from pathlib import Path

import pyarrow as pa
from chdb import session
from sql_client import Row, arrow_rows

from bench.sql.dataset import RESOURCE

TEXT = "String CODEC(ZSTD(1))"
CATEGORY = "LowCardinality(String) CODEC(ZSTD(1))"
MAP = "Map(LowCardinality(String), String) CODEC(ZSTD(1))"
TIME = "DateTime64(9, 'UTC') CODEC(Delta, ZSTD(1))"


def map_indexes(*columns: str) -> str:
    """Returns the Bloom filter indexes of the keys and values of maps."""
    return ", ".join(
        f"INDEX {column}{part} {part}({column}) TYPE bloom_filter(0.01) GRANULARITY 1"
        for column in columns
        for part in ("mapKeys", "mapValues")
    )


# The tables omit the columns that the data leaves empty.
TABLES = [
    f"""CREATE TABLE IF NOT EXISTS spans (
        Timestamp {TIME}, TraceId {TEXT}, SpanId {TEXT}, ParentSpanId {TEXT}, SpanName {CATEGORY}, SpanKind {CATEGORY},
        ServiceName {CATEGORY}, ResourceAttributes {MAP}, SpanAttributes {MAP}, Duration UInt64 CODEC(ZSTD(1)),
        StatusCode {CATEGORY}, INDEX trace TraceId TYPE bloom_filter(0.001) GRANULARITY 1,
        {map_indexes("ResourceAttributes", "SpanAttributes")}, INDEX duration Duration TYPE minmax GRANULARITY 1
    ) ENGINE = MergeTree PARTITION BY toDate(Timestamp) ORDER BY (ServiceName, SpanName, toDateTime(Timestamp))""",
    f"""CREATE TABLE IF NOT EXISTS logs (
        Timestamp {TIME}, TimestampTime DateTime DEFAULT toDateTime(Timestamp), TraceId {TEXT}, SpanId {TEXT},
        SeverityText {CATEGORY}, ServiceName {CATEGORY}, Body {TEXT}, ResourceAttributes {MAP},
        INDEX trace TraceId TYPE bloom_filter(0.001) GRANULARITY 1, {map_indexes("ResourceAttributes")},
        INDEX body Body TYPE tokenbf_v1(32768, 3, 0) GRANULARITY 8
    ) ENGINE = MergeTree PARTITION BY toDate(TimestampTime) PRIMARY KEY (ServiceName, TimestampTime)
    ORDER BY (ServiceName, TimestampTime, Timestamp)""",
]
RESOURCE_MAP = "map({})".format(
    ", ".join(
        f"'{key}', format('{value}', service_name)" for key, value in RESOURCE.items()
    )
)
INSERTS = {
    "spans": f"""INSERT INTO spans SELECT fromUnixTimestamp64Nano(time_ns), trace_id, span_id, parent_span_id, name, kind,
        service_name, {RESOURCE_MAP}, JSONExtract(attributes, 'Map(String, String)'), duration_ns, status""",
    "logs": f"""INSERT INTO logs (* EXCEPT TimestampTime) SELECT fromUnixTimestamp64Nano(time_ns), trace_id, span_id, level,
        service_name, line, {RESOURCE_MAP}""",
}


class ClickHouse:
    """A database in a directory, with default settings."""

    def __init__(self, directory: Path) -> None:
        self.session = session.Session(str(directory))
        for statement in ["CREATE DATABASE IF NOT EXISTS otel", "USE otel", *TABLES]:
            self.session.query(statement)

    def insert(self, table: str, parquet: Path) -> None:
        """Inserts the rows of a file that has the columns of Tricord's table."""
        self.session.query(
            f"{INSERTS[table]} FROM file('{parquet}') SETTINGS schema_inference_make_columns_nullable = 0"
        )

    def merge(self) -> None:
        """Merges the parts of each partition."""
        for table in INSERTS:
            self.session.query(f"OPTIMIZE TABLE {table} FINAL")

    def query(self, query: str) -> list[Row]:
        """Returns the rows of a query."""
        result = self.session.query(query, "ArrowStream").bytes()
        return arrow_rows(pa.ipc.open_stream(result).read_all()) if result else []
