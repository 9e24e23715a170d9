"""Writes numbered records of all signals, and compares a tenant's stored records with the acknowledged ones.

All tenants use the same series and streams, so a record that crosses tenants is found as one that was never sent.
"""

import collections
import itertools
import json
import math
import threading
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from bench.lab.network import spawn
from bench.rehearsal import spans
from bench.rehearsal.client import Client
from bench.rehearsal.report import check, log, poll_until
from bench.rehearsal.settings import TENANTS

DAY_S = 86400
SERIES = 20
STREAMS = 4
SERIES_SELECTOR = '{source="ledger"}'
# A regular expression for the services whose logs, spans and profiles are in a ledger.
SERVICES = "ledger.*"
PROFILES = f'process_cpu:cpu:nanoseconds:cpu:nanoseconds{{service_name=~"{SERVICES}"}}'
# The default sample rate of folded stacks is 100 Hz.
PROFILE_SAMPLE_NS = 10**7
HISTORY_DAYS = 7
# Every third batch is this old, so it is late data for a day in the cold tier.
BACKDATE_DAYS = 3
SPAN_METRICS_TIMEOUT_S = 120

# The signal, the time in milliseconds, and the content.
Record = tuple[str, int, str]


def format_series(name: str, labels: dict[str, str]) -> str:
    pairs = ",".join(f'{label}="{value}"' for label, value in sorted(labels.items()))
    return f"{name}{{{pairs}}}"


def upload(client: Client, path: str, body: str | bytes, content_type: str) -> None:
    content = body.encode() if isinstance(body, str) else body
    response = client.send(path, content, content_type)
    check(b"rejected" not in response, f"{path} rejected records: {response!r}")


@dataclass
class Backup:
    location: str
    start_s: float
    end_s: float


class Ledger:
    def __init__(self, tenant: str, client: Client) -> None:
        self.tenant = tenant
        self.client = client
        self.sent_s: dict[Record, float] = {}
        self.acknowledged_s: dict[Record, float] = {}
        self.stopped = threading.Event()
        self.thread = spawn(self._write_forever)

    def stop(self) -> None:
        self.stopped.set()
        self.thread.join()

    def _write_forever(self) -> None:
        for serial in itertools.count(TENANTS.index(self.tenant) * 10**7 + 1):
            age_s = BACKDATE_DAYS * DAY_S if serial % 3 == 0 else 0
            try:
                self._write_batch(serial, int((time.time() - age_s) * 1000))
            except RuntimeError as error:
                check(False, f"a write of {self.tenant} failed: {error}")

            if self.stopped.wait(1):
                return

    def _write(
        self,
        records: list[Record],
        path: str,
        body: str | bytes,
        content_type: str = "application/json",
    ) -> None:
        self.sent_s.update(dict.fromkeys(records, time.time()))
        upload(self.client, path, body, content_type)
        self.acknowledged_s.update(dict.fromkeys(records, time.time()))

    def _write_batch(self, serial: int, time_ms: int) -> None:
        time_ns = str(time_ms * 10**6)

        series = [
            format_series("ledger_serial", {"source": "ledger", "slot": str(slot)})
            for slot in range(SERIES)
        ]
        samples = [("sample", time_ms, f"{name} {serial}") for name in series]
        text = "".join(f"{sample} {time_ms}\n" for _, _, sample in samples)
        self._write(samples, "/api/v1/import/prometheus", text, "text/plain")

        lines = [
            ("line", time_ms, f"{self.tenant} {serial} {slot}")
            for slot in range(STREAMS)
        ]
        streams = [
            {
                "stream": {"service_name": "ledger", "slot": str(slot)},
                "values": [[time_ns, line]],
            }
            for slot, (_, _, line) in enumerate(lines)
        ]
        self._write(lines, "/loki/api/v1/push", json.dumps({"streams": streams}))

        self._write(
            [
                ("span", time_ms, spans.format_span_id(serial, slot))
                for slot in range(spans.SPANS_PER_TRACE)
            ],
            "/v1/traces",
            spans.encode_trace(serial, time_ms),
            "application/x-protobuf",
        )

        if serial % 5 == 0:
            path = f"/ingest?name=ledger&from={time_ms}&until={time_ms + 1000}"
            self._write(
                [("profile", time_ms, str(serial))],
                path,
                f"main;write {serial}\n",
                "text/plain",
            )

    def compare(self, place: str, reader: Client, backup: Backup | None = None) -> None:
        """Checks that each record is stored once. A backup may or may not have the records that were written while it ran."""
        due_s = backup.start_s if backup else time.time()
        required = {
            record
            for record, time_s in self.acknowledged_s.copy().items()
            if time_s < due_s
        }

        end_s = int(time.time()) + 1
        start_s = end_s - HISTORY_DAYS * DAY_S
        stored = list(read_records(reader, start_s, end_s))
        calls = list(search_spans(reader, spans.CALL_QUERY, start_s, end_s))
        last_s = backup.end_s if backup else math.inf
        allowed = {
            record for record, time_s in self.sent_s.copy().items() if time_s < last_s
        }

        place = f"{place}, {self.tenant}"
        check_records(place, stored, required, allowed)
        check_records(
            f"{place}, calls", calls, select_calls(required), select_calls(allowed)
        )

        counts = collections.Counter(signal for signal, _, _ in required)
        check(len(counts) == 4, f"{place}: the ledger lacks a signal")
        log(f"{place}: compared {dict(counts)}")

    def compare_span_metrics(self, place: str, reader: Client) -> None:
        """Waits until all acknowledged traces are counted, and checks that no more are counted than were sent.

        The comparison is exact after `stop`. The counts are totals, so it then covers the whole run.
        """
        acknowledged = len(select_calls(self.acknowledged_s.copy()))

        def is_complete() -> bool:
            counts = spans.read_counts(reader)
            return all(
                counts.get(key, 0) >= acknowledged * increment
                for key, increment in spans.COUNTS_PER_TRACE.items()
            )

        has_all = poll_until(is_complete, SPAN_METRICS_TIMEOUT_S, 1)
        counts = spans.read_counts(reader)
        sent = len(select_calls(self.sent_s.copy()))
        has_excess = any(
            count > sent * spans.COUNTS_PER_TRACE.get(key, 0)
            for key, count in counts.items()
        )

        figures = f"{place}, {self.tenant}: {acknowledged} to {sent} traces have the span metrics {counts}"
        check(has_all and not has_excess, figures)
        log(figures)


def select_calls(records: Iterable[Record]) -> set[Record]:
    """Returns the server span of each trace."""
    return {
        (signal, time_ms, content)
        for signal, time_ms, content in records
        if signal == "span" and spans.is_server_span(content)
    }


def check_records(
    place: str, stored: list[Record], required: set[Record], allowed: set[Record]
) -> None:
    """Checks that `stored` has all required records, only allowed records, and no duplicates."""
    counts = collections.Counter(stored)
    differences = {
        "missing": required - counts.keys(),
        "duplicated": {record for record, count in counts.items() if count > 1},
        "unexpected": counts.keys() - allowed,
    }
    for problem, records in differences.items():
        check(
            not records,
            f"{place}: {len(records)} records are {problem}, such as {sorted(records)[:5]}",
        )


def search_spans(
    reader: Client, query: str, start_s: int, end_s: int
) -> Iterator[Record]:
    search = reader.get(
        "/tempo/api/search", q=query, limit=10_000, spss=100, start=start_s, end=end_s
    )
    for trace in search["traces"]:
        for span in trace["spanSets"][0]["spans"]:
            yield "span", int(span["startTimeUnixNano"]) // 10**6, span["spanID"]


def read_records(reader: Client, start_s: int, end_s: int) -> Iterator[Record]:
    period = {"start": start_s, "end": end_s}

    for series in reader.query(f"{SERIES_SELECTOR}[{end_s - start_s}s]", time=end_s):
        labels = series["metric"]
        name = format_series(labels.pop("__name__"), labels)
        for time_s, value in series["values"]:
            yield "sample", round(time_s * 1000), f"{name} {value}"

    streams = reader.get(
        "/loki/api/v1/query_range",
        query=f'{{service_name=~"{SERVICES}"}}',
        limit=50_000,
        **period,
    )
    for stream in streams["data"]["result"]:
        for time_ns, line, *_ in stream["values"]:
            yield "line", int(time_ns) // 10**6, line

    query = f'{{resource.service.name=~"{SERVICES}"}}'
    yield from search_spans(reader, query, start_s, end_s)

    for profile in reader.get(
        "/api/v1/profiles/list", query=PROFILES, limit=10_000, **period
    )["data"]:
        yield "profile", profile["time_ms"], str(profile["total"] // PROFILE_SAMPLE_NS)
