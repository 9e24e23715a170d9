"""Writes the workload, and compares the results of queries with it."""

import collections
from dataclasses import dataclass

from bench.rehearsal.client import Client
from bench.rehearsal.ledger import DAY_S, Record, check_records, read_records, upload
from bench.rehearsal.report import check, log
from bench.soak.clock import SteppedClock
from bench.soak.settings import MAX_STORED_DAYS, RETENTION_DAYS, SLO_PATH
from bench.soak.workload import Batch, Workload

# A record that is this close to the retention cutoff may be visible or hidden.
CUTOFF_TOLERANCE_S = 30
SIGNALS = 4


@dataclass
class Cutoffs:
    """The times from which records must exist, and before which they must not."""

    required_s: float
    allowed_s: float


class Ledger:
    def __init__(self, workload: Workload, clock: SteppedClock) -> None:
        self.workload = workload
        self.clock = clock
        # The time in milliseconds of each request to the gateway, and whether it failed.
        self.outcomes: list[tuple[int, bool]] = []

    def write(self, writer: Client, batch: Batch) -> None:
        for entry in batch.uploads:
            upload(writer, entry.path, entry.body, entry.content_type)
        self.outcomes += [(each.time_ms, each.has_failed) for each in batch.requests]

    def compare(self, place: str, reader: Client, days: list[int]) -> None:
        """Checks that queries return exactly the records of `days` that have not expired."""
        counts: collections.Counter[str] = collections.Counter()
        for day in days:
            earliest_s = self._cutoff_s(RETENTION_DAYS) - CUTOFF_TOLERANCE_S
            stored = self._read_day(reader, day)
            latest_s = self._cutoff_s(RETENTION_DAYS) + CUTOFF_TOLERANCE_S
            counts += self._check_day(place, day, stored, Cutoffs(latest_s, earliest_s))

        report_counts(place, counts)

    def compare_backup(
        self, place: str, reader: Client, last_day: int, backup_s: float
    ) -> None:
        """Checks a restored copy with unlimited retention, which also returns the records that the cluster only hid."""
        cutoffs = Cutoffs(
            required_s=backup_s - RETENTION_DAYS * DAY_S,
            allowed_s=backup_s - MAX_STORED_DAYS * DAY_S,
        )
        counts: collections.Counter[str] = collections.Counter()
        for day in range(1, last_day + 1):
            counts += self._check_day(place, day, self._read_day(reader, day), cutoffs)

        report_counts(place, counts)

    def check_slo(self, place: str, reader: Client) -> None:
        status = reader.get(SLO_PATH)["data"]["status"]
        period_ms = range(
            status["period"]["start"] * 1000, status["period"]["end"] * 1000
        )
        outcomes = [failed for time_ms, failed in self.outcomes if time_ms in period_ms]

        check(
            (status["bad"], status["total"]) == (sum(outcomes), len(outcomes)),
            f"{place}: the SLO has {status['bad']} bad of {status['total']} requests, "
            f"and the ledger has {sum(outcomes)} of {len(outcomes)}",
        )

    def _cutoff_s(self, age_days: float) -> float:
        return self.clock.now_s() - age_days * DAY_S

    def _read_day(self, reader: Client, day: int) -> list[Record]:
        end_s = self.workload.start_s + day * DAY_S
        return list(read_records(reader, end_s - DAY_S, end_s))

    def _check_day(
        self, place: str, day: int, stored: list[Record], cutoffs: Cutoffs
    ) -> collections.Counter[str]:
        """Returns the number of required records of each signal."""
        steps_per_day = self.workload.steps_per_day
        allowed = {
            record
            for step in range((day - 1) * steps_per_day, day * steps_per_day)
            if self.workload.step_start_s(step + 1) > cutoffs.allowed_s
            for record in self.workload.generate(step).records
            if record[1] >= cutoffs.allowed_s * 1000
        }
        required = {each for each in allowed if each[1] >= cutoffs.required_s * 1000}

        check_records(f"{place}, data of day {day}", stored, required, allowed)
        return collections.Counter(signal for signal, _, _ in required)


def report_counts(place: str, counts: collections.Counter[str]) -> None:
    check(len(counts) == SIGNALS, f"{place}: the ledger lacks a signal")
    log(f"{place}: compared {dict(sorted(counts.items()))}")
