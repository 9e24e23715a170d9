"""Builds the expected tables in DuckDB from write requests, following the manual and without using a server."""

import base64
import json
import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

import pyarrow as pa
from dataset import Dataset
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from sql_client import SECOND_NS, Row, arrow_rows, connect_duckdb, format_time

Record = dict[str, Any]

KINDS = ["unspecified", "internal", "server", "client", "producer", "consumer"]
STATUSES = ["unset", "ok", "error"]
STREAM_LABELS = {
    "service_name",
    "service_instance_id",
    "k8s_pod_name",
    "k8s_container_name",
}
WEIGHTS = {"": 1, "ot=th:c": 4}


def to_json(value: object) -> str:
    """Returns the text of a JSON column."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)


def plain_value(value: AnyValue) -> object:
    """Converts an OTLP value to its JSON value."""
    match value.WhichOneof("value"):
        case None:
            return None
        case "array_value":
            return [plain_value(item) for item in value.array_value.values]
        case "kvlist_value":
            return plain_attributes(value.kvlist_value.values)
        case "bytes_value":
            return base64.b64encode(value.bytes_value).decode()
        case "double_value" if not math.isfinite(value.double_value):
            return {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}[
                str(value.double_value)
            ]
        case name:
            return getattr(value, name)


def plain_attributes(attributes: Iterable[KeyValue]) -> Record:
    """Converts OTLP attributes to a JSON object."""
    return {pair.key: plain_value(pair.value) for pair in attributes}


def log_fields(attributes: Iterable[KeyValue]) -> dict[str, str]:
    """Converts OTLP attributes to the labels or metadata of a log line."""
    pairs = plain_attributes(attributes).items()
    return {
        key.replace(".", "_"): value if isinstance(value, str) else to_json(value)
        for key, value in pairs
    }


def span_records(body: bytes) -> Iterator[Record]:
    """Returns the rows of `spans` for a request."""
    for group in ExportTraceServiceRequest.FromString(body).resource_spans:
        resource = plain_attributes(group.resource.attributes)
        for scoped in group.scope_spans:
            scope = {"name": scoped.scope.name, "version": scoped.scope.version}
            scope["attributes"] = plain_attributes(scoped.scope.attributes)
            for span in scoped.spans:
                events = [
                    {
                        "name": e.name,
                        "time_ns": e.time_unix_nano,
                        "attributes": plain_attributes(e.attributes),
                    }
                    for e in span.events
                ]
                links = [
                    {
                        "trace_id": k.trace_id.hex(),
                        "span_id": k.span_id.hex(),
                        "attributes": plain_attributes(k.attributes),
                    }
                    for k in span.links
                ]
                yield {
                    "trace_id": span.trace_id.hex(),
                    "span_id": span.span_id.hex(),
                    "parent_span_id": span.parent_span_id.hex() or None,
                    "service_name": resource.get("service.name"),
                    "name": span.name,
                    "kind": KINDS[span.kind],
                    "status": STATUSES[span.status.code],
                    "status_message": span.status.message or None,
                    "duration_ns": span.end_time_unix_nano - span.start_time_unix_nano,
                    "weight": WEIGHTS[span.trace_state],
                    "attributes": to_json(plain_attributes(span.attributes)),
                    "resource": to_json(resource),
                    "scope": to_json(scope),
                    "events": to_json(events),
                    "links": to_json(links),
                    "time_ns": span.start_time_unix_nano,
                }


def log_records(body: bytes) -> Iterator[Record]:
    """Returns the rows of `logs` for a request. The level is right only for records that state it."""
    for group in ExportLogsServiceRequest.FromString(body).resource_logs:
        resource = log_fields(group.resource.attributes)
        labels = {
            name: value for name, value in resource.items() if name in STREAM_LABELS
        }
        for record in (
            record for scoped in group.scope_logs for record in scoped.log_records
        ):
            ids = {
                "trace_id": record.trace_id.hex() or None,
                "span_id": record.span_id.hex() or None,
            }
            metadata = resource | log_fields(record.attributes) | ids
            metadata |= {
                "severity_text": record.severity_text,
                "detected_level": record.severity_text,
            }
            yield {
                "service_name": labels["service_name"],
                "level": record.severity_text,
                "line": record.body.string_value,
                **ids,
                "labels": to_json(labels),
                "metadata": to_json(
                    {
                        name: value
                        for name, value in metadata.items()
                        if value and name not in labels
                    }
                ),
                "time_ns": record.time_unix_nano,
            }


def sample_record(labels: dict[str, str], time_ms: int, value: float) -> Record:
    """Returns a row of `samples`."""
    return {
        "name": labels["__name__"],
        "job": labels.get("job"),
        "instance": labels.get("instance"),
        "labels": to_json(
            {name: text for name, text in labels.items() if name != "__name__"}
        ),
        "value": value,
        "histogram": None,
        "time_ns": time_ms * 10**6,
    }


class Oracle:
    """DuckDB with the tables that a server must have after it has received a dataset."""

    def __init__(self, dataset: Dataset) -> None:
        # A retried request is stored once, and so is a span that is sent in several requests.
        requests = dict.fromkeys(dataset.flushed + dataset.unflushed)
        sent = (
            span
            for path, body in requests
            if path == "/v1/traces"
            for span in span_records(body)
        )
        spans = list({tuple(span.values()): span for span in sent}.values())
        logs = [
            record
            for path, body in requests
            if path == "/v1/logs"
            for record in log_records(body)
        ]
        self.database = connect_duckdb()
        self.create_table("spans", spans)
        self.create_table("logs", logs)
        if dataset.samples:
            self.create_table(
                "samples", [sample_record(*sample) for sample in dataset.samples]
            )
            self.database.execute(
                "CREATE VIEW series AS SELECT DISTINCT name, job, instance, labels FROM samples"
            )
        services = [
            name
            for name, _ in Counter(log["service_name"] for log in logs).most_common()
        ]
        self.variables = choose_variables(spans, logs) | {"service": services[0]}
        self.owners = owner_rows(services, int(self.variables["span_ns"]))
        self.database.register("sent", pa.Table.from_pylist(self.owners))
        self.database.execute(
            """CREATE SCHEMA tables;
            CREATE TABLE tables.owners AS
            SELECT service, team, tier, valid_from::TIMESTAMP_NS AS valid_from, valid_to::TIMESTAMP_NS AS valid_to FROM sent;
            CREATE MACRO approx_percentile_cont(x, q) AS quantile_cont(x, q);
            CREATE MACRO approx_median(x) AS median(x);
            CREATE MACRO approx_distinct(x) AS count(DISTINCT x);
            CREATE MACRO regexp_like(text, pattern) AS regexp_matches(text, pattern)"""
        )

    def create_table(self, name: str, records: list[Record]) -> None:
        """Creates a table with a `time` column before the columns of the records."""
        table = pa.Table.from_pylist(records)
        table = table.cast(
            pa.schema(
                [
                    f.with_type(pa.string()) if f.type == pa.null() else f
                    for f in table.schema
                ]
            )
        )
        self.database.register(
            "sent",
            table.add_column(0, "time", table["time_ns"].cast(pa.timestamp("ns"))),
        )
        self.database.execute(f"CREATE TABLE {name} AS SELECT * FROM sent")

    def query(self, text: str) -> list[Row]:
        """Runs a query after enabling its `/* duckdb: … */` comments."""
        text = re.sub(r"/\* duckdb:(.*?)\*/", r"\1", text)
        # DuckDB gives the JSON operators a lower precedence than PostgreSQL does.
        text = re.sub(r"[\w.]+(?:->>?(?:'[^']*'|\d+))+", r"(\g<0>)", text)
        text = re.sub(r"(first|last)_value(?=\(\w+ ORDER BY)", r"\1", text)
        return arrow_rows(self.database.sql(text).to_arrow_table())


def choose_variables(spans: list[Record], logs: list[Record]) -> dict[str, str]:
    """Chooses the values that queries refer to as `${name}`. The times are those of existing rows."""
    variables = {}
    for prefix, records in [("span", spans), ("log", logs)]:
        times = sorted(
            record["time_ns"] for record in records if record["time_ns"] % 1000 > 1
        )
        for name, time_ns in [
            (prefix, times[len(times) // 2]),
            (f"later_{prefix}", times[len(times) * 11 // 20]),
        ]:
            variables |= {
                f"{name}_ns": str(time_ns),
                f"{name}_time": format_time(time_ns),
            }
    minute_ns = int(variables["span_ns"]) // (60 * SECOND_NS) * 60 * SECOND_NS
    variables |= {
        "minute": format_time(minute_ns),
        "after_minute": format_time(minute_ns + 1),
    }
    variables["later_minute"] = format_time(minute_ns + 300 * SECOND_NS)
    traces = [
        trace
        for trace, _ in Counter(
            log["trace_id"] for log in logs if log["trace_id"]
        ).most_common(2)
    ]
    span = next(
        span["span_id"]
        for span in spans
        if span["trace_id"] == traces[0] and span["parent_span_id"]
    )
    return variables | {
        "trace": traces[0],
        "upper_trace": traces[0].upper(),
        "other_trace": traces[1],
        "span": span,
    }


def owner_rows(services: list[str], time_ns: int) -> list[Record]:
    """Returns a tag table in which every second service changes its team, and one service has no owner."""
    handover = format_time(time_ns // SECOND_NS * SECOND_NS)[:19] + "Z"
    rows = []
    for index, service in enumerate([*services[:2], *services[3:], "retired"]):
        row = {
            "service": service,
            "team": f"team-{index % 3}",
            "tier": str(index % 2 + 1),
        }
        if index % 2:
            rows.append(row | {"valid_from": None, "valid_to": None})
        else:
            rows.append(row | {"valid_from": None, "valid_to": handover})
            rows.append(
                row | {"team": "platform", "valid_from": handover, "valid_to": None}
            )
    return rows
