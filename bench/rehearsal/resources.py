"""Samples the memory, file descriptors and threads of Tricord's processes, and checks that they level off."""

import collections
import contextlib
import statistics
import threading
import time
from pathlib import Path

from bench.lab.network import spawn
from bench.rehearsal.cluster import Cluster
from bench.rehearsal.report import check
from bench.servers import Server
from bench.workloads.report import format_table

INTERVAL_S = 5
PERIODS = 6
# A younger process is still filling its caches.
MIN_LIFETIME_S = 20 * 60
# From one period to the last, a resource may grow by this share plus its constant.
MAX_GROWTH = 0.1
SLACK = {"RSS (MiB)": 8, "anonymous RSS (MiB)": 8, "file descriptors": 8, "threads": 4}


class ResourceMonitor:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # The values of each resource, by the name of the process and the number of its start.
        self.series: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
        self.stopped = threading.Event()
        self.thread = spawn(self._sample_forever)

    def stop(self) -> None:
        self.stopped.set()
        self.thread.join()

    def _sample_forever(self) -> None:
        while not self.stopped.wait(INTERVAL_S):
            for server in filter(
                None, [each.server for each in self.cluster.processes]
            ):
                # The process may be exiting.
                with contextlib.suppress(OSError, IndexError):
                    self._sample(server)

    def _sample(self, server: Server) -> None:
        name = server.log.stem
        values = [server.rss_mib(), server.anonymous_mib()]
        values += [server.descriptors(), server.threads()]

        for resource, value in zip(SLACK, values, strict=True):
            self.series[name, resource].append(value)
        with Path("resources.csv").open("a") as archive:
            print(int(time.time()), name, *values, sep=",", file=archive)

    def check_levels(self) -> None:
        """Divides each lifetime into periods, and compares the median of the last with that of the last but two."""
        rows = []
        for (name, resource), values in sorted(self.series.items()):
            if len(values) * INTERVAL_S < MIN_LIFETIME_S:
                continue

            length = len(values) // PERIODS
            starts = range(len(values) % PERIODS, len(values), length)
            medians = [
                statistics.median(values[start : start + length]) for start in starts
            ]
            limit = medians[-3] * (1 + MAX_GROWTH) + SLACK[resource]
            check(
                medians[-1] <= limit,
                f"{resource} of {name} grew from {medians[-3]:.0f} to {medians[-1]:.0f}",
            )

            cells = [len(values) * INTERVAL_S / 60, *medians, max(values)]
            rows.append([name, resource, *(f"{cell:.0f}" for cell in cells)])

        header = [
            "Process",
            "Resource",
            "Minutes",
            *(f"Median {number + 1}" for number in range(PERIODS)),
            "Peak",
        ]
        print(
            format_table(header, rows)
            if rows
            else "SKIPPED: the rehearsal was too short to check resource usage",
            flush=True,
        )
