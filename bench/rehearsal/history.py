"""Writes old counters with resets, and checks that downsampling them changes no exact result."""

import time

from bench.rehearsal.client import Client
from bench.rehearsal.ledger import BACKDATE_DAYS, DAY_S, upload
from bench.rehearsal.report import check

HOUR_S = 3600
SCRAPE_INTERVAL_S = 15
# Downsampling waits while a day has samples in memory, so the ledger must not write to this day.
AGE_DAYS = BACKDATE_DAYS + 2
# These labels put all series on one shard.
LABELS = '{job="history",instance="1"}'
RULE = {"selector": '{__name__=~"history_trips.*"}', "after": "1d", "interval": "5m"}
RESOLUTION = "downsampled to a resolution of 5m"

QUERIES = [
    "increase(history_trips_total[1h] anchored)",
    "resets(history_trips_total[1h])",
    "count_over_time(history_trips[1h])",
    "sum_over_time(history_trips[1h])",
    "max_over_time(history_trips[1h])",
]
# A series that is not named like a counter loses resets. Only the new release stores and reads their increase.
NEW_QUERIES = ["increase(history_trips[1h] anchored)"]


class History:
    def __init__(self, writer: Client, reader: Client) -> None:
        """Writes three hours of samples, and records the results of the queries. `RULE` must not be set yet."""
        self.writer = writer
        self.start_s = (int(time.time()) // DAY_S - AGE_DAYS) * DAY_S
        self.late_samples = 0

        lines = [
            f"{name}{LABELS} {number % 7 * 10 + number % 3} {time_s * 1000}\n"
            for name in ("history_trips", "history_trips_total")
            for number, time_s in enumerate(
                range(self.start_s + 1, self.start_s + 3 * HOUR_S, SCRAPE_INTERVAL_S)
            )
        ]
        upload(writer, "/api/v1/import/prometheus", "".join(lines), "text/plain")

        self.time_s = self.start_s + 2 * HOUR_S
        self.raw_results = {
            query: reader.query(query, time=self.time_s)
            for query in QUERIES + NEW_QUERIES
        }
        check(all(self.raw_results.values()), f"the history has {self.raw_results}")

    def write_late_sample(self) -> None:
        """Makes the next forced compaction rewrite the day."""
        self.late_samples += 1
        line = f"history_late{LABELS} 1 {(self.start_s + self.late_samples) * 1000}\n"
        upload(self.writer, "/api/v1/import/prometheus", line, "text/plain")

    def compare(self, place: str, reader: Client, queries: list[str] = QUERIES) -> None:
        """Checks that the series are downsampled, and that `queries` have their raw results."""
        for query in queries:
            response = reader.get("/api/v1/query", query=query, time=self.time_s)
            expected = self.raw_results[query]
            check(
                response["data"]["result"] == expected
                and RESOLUTION in str(response.get("infos")),
                f"{place}: {query} returns {response}, and its raw result is {expected}",
            )
