"""Measures resources, and compares the days before the middle of the test with the days before its end."""

import collections
import contextlib
import os
import re
import statistics
from pathlib import Path

from bench.rehearsal.cluster import Process
from bench.rehearsal.report import check, log
from bench.soak.settings import BACKUPS, BUCKET, MAX_STORED_DAYS
from bench.workloads.report import format_number, format_table

MIB = 1 << 20
MAX_GROWTH = 0.1
# Resources rise and fall with compactions and outages, so the test compares the medians of this many days.
PERIOD_DAYS = 4
# In a shorter test, the disks are still filling during the first period.
MIN_JUDGED_DAYS = 2 * (MAX_STORED_DAYS + 1 + PERIOD_DAYS)

MEMORY = "anonymous memory (MiB)"
GLIBC = "memory in glibc's arenas (MiB)"
DESCRIPTORS = "file descriptors"
THREADS = "threads"
DISK = "disk space (MiB)"
METADATA = "metadata (MiB)"
RESTART = "restart time (s)"
# Most of the restart time is the wait for leases, which can hide the growth of the work.
RESTART_CPU = "CPU time of a restart (s)"
# The other figures only help to explain growth.
LIMITED = [MEMORY, DESCRIPTORS, THREADS, DISK, METADATA, RESTART]

SIZE_METRICS = {
    "block cache (MiB)": "tricord_querier_block_cache_bytes",
    "read cache (MiB)": "tricord_querier_read_cache_bytes",
    "result cache (MiB)": "tricord_proxy_result_cache_bytes",
    "head (MiB)": "tricord_querier_memory_bytes",
    "notification state (MiB)": "tricord_metadata_notification_state_bytes",
}
FILE_PATTERNS = {
    "WAL (MiB)": "store/log/*",
    "SST files (MiB)": "store/rocks/*.sst",
    "RocksDB MANIFEST (MiB)": "store/rocks/MANIFEST-*",
    "RocksDB WAL (MiB)": "store/rocks/*.log",
    "RocksDB LOG (MiB)": "store/rocks/LOG*",
    "cold cache (MiB)": "store/cold-cache/*",
    "metadata without preallocation (MiB)": "metadata/**/*",
    "configuration mirror (MiB)": "querier/configuration/*",
}

# The heaps of glibc's secondary arenas have this size and alignment, including their inaccessible end.
GLIBC_HEAP_BYTES = 64 * MIB
MAPPING = re.compile(
    r"^(\w+)-(\w+) (\S+) \S+ \S+ \S+ *(.*)\n(?:.*\n)*?Anonymous: +(\d+) kB",
    re.MULTILINE,
)


def measure_glibc_mib(pid: int) -> float:
    """Returns the resident size of glibc's heaps, with their free chunks. It omits the large blocks that glibc maps separately."""
    mappings = MAPPING.findall(Path(f"/proc/{pid}/smaps").read_text())
    inaccessible_ends = {
        start: int(end, 16) for start, end, mode, _, _ in mappings if mode == "---p"
    }

    total_kib = 0
    for start, end, _, name, anonymous_kib in mappings:
        address = int(start, 16)
        reserved_bytes = inaccessible_ends.get(end, int(end, 16)) - address
        is_aligned = address % GLIBC_HEAP_BYTES == 0
        is_heap = not name and is_aligned and reserved_bytes == GLIBC_HEAP_BYTES
        if is_heap or name == "[heap]":
            total_kib += int(anonymous_kib)
    return total_kib / 1024


def stat_files(directory: str, pattern: str) -> list[os.stat_result]:
    """Returns the status of the matching files, except for those that a server deletes meanwhile."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            paths = list(Path(directory).glob(pattern))
            break

    results = []
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            results.append(path.stat())
    return results


def measure_disk_mib(directory: str) -> float:
    return sum(entry.st_blocks for entry in stat_files(directory, "**/*")) * 512 / MIB


def measure_node(node: Process) -> dict[str, float]:
    server = node.server
    anonymous_mib = server.anonymous_mib()
    glibc_mib = measure_glibc_mib(server.process.pid)
    figures = {
        MEMORY: anonymous_mib,
        GLIBC: glibc_mib,
        "memory outside glibc's arenas (MiB)": anonymous_mib - glibc_mib,
        DESCRIPTORS: server.descriptors(),
        THREADS: server.threads(),
        DISK: measure_disk_mib(node.name),
        METADATA: measure_disk_mib(f"{node.name}/metadata"),
    }

    metrics = node.read_metrics()
    for figure, name in SIZE_METRICS.items():
        figures[figure] = metrics[name] / MIB
    for figure, pattern in FILE_PATTERNS.items():
        files = stat_files(node.name, pattern)
        figures[figure] = sum(entry.st_size for entry in files) / MIB
    return figures


class GrowthMonitor:
    def __init__(self, days: int) -> None:
        self.days = days
        self.periods = [
            range(last - PERIOD_DAYS + 1, last + 1) for last in (days // 2, days)
        ]
        # The days and values of the measurements, by figure and then by node or directory.
        self.series: dict[str, dict[str, list[tuple[int, float]]]] = (
            collections.defaultdict(dict)
        )

    def record(self, day: int, figure: str, place: str, value: float) -> None:
        self.series[figure].setdefault(place, []).append((day, value))
        with Path("resources.csv").open("a") as archive:
            print(day, figure, place, value, sep=",", file=archive)

    def sample(self, day: int, nodes: list[Process]) -> None:
        for node in nodes:
            for figure, value in measure_node(node).items():
                self.record(day, figure, node.name, value)

        self.record(day, DISK, "bucket", measure_disk_mib(BUCKET))
        self.record(day, "backups (MiB)", "backups", measure_disk_mib(BACKUPS))

    def log_day(self, day: int) -> None:
        cells = [f"{figure} {self._format_day(figure, day)}" for figure in LIMITED[:-1]]
        log(f"day {day}: {'; '.join(cells)}; {GLIBC} {self._format_day(GLIBC, day)}")

    def check_growth(self, restarted: str) -> None:
        """Prints the tables, and checks the limits. The node `restarted` counts only for the restart time."""
        figures = [MEMORY, GLIBC, *LIMITED[1:]]
        rows = [
            [str(day), *(self._format_day(figure, day) for figure in figures)]
            for day in range(1, self.days + 1)
        ]
        print("\nDaily medians of each node, and of the bucket for disk space:\n")
        print(format_table(["Day", *figures], rows))

        periods = [f"Days {period[0]} to {period[-1]}" for period in self.periods]
        header = ["Figure", "Place", *periods, "Growth"]
        details = [
            self._format_growth(figure, place)
            for figure in self.series
            for place in self._judged_places(figure, restarted)
        ]
        print(format_table(header, details))

        verdicts = [self._judge(figure, restarted) for figure in LIMITED]
        print(format_table([*header, "Verdict"], verdicts), flush=True)

    def _judge(self, figure: str, restarted: str) -> list[str]:
        """Checks the place with the highest growth, and returns its row."""
        places = self._judged_places(figure, restarted)
        place = max(places, key=lambda place: self._growth(figure, place))
        row = self._format_growth(figure, place)
        if self.days < MIN_JUDGED_DAYS:
            return [*row, f"SKIPPED: needs {MIN_JUDGED_DAYS} days"]

        is_level = self._growth(figure, place) < MAX_GROWTH
        check(is_level, f"{figure} of {place} grew by {row[-1]}")
        return [*row, "passed" if is_level else "FAILED"]

    def _judged_places(self, figure: str, restarted: str) -> list[str]:
        places = self.series[figure]
        if figure in (RESTART, RESTART_CPU):
            return list(places)
        return [place for place in places if place != restarted]

    def _values(self, figure: str, place: str, days: range) -> list[float]:
        return [value for day, value in self.series[figure][place] if day in days]

    def _medians(self, figure: str, place: str) -> list[float]:
        return [
            statistics.median(self._values(figure, place, period))
            for period in self.periods
        ]

    def _growth(self, figure: str, place: str) -> float:
        before, after = self._medians(figure, place)
        if before == 0:
            return float("inf") if after else 0
        return after / before - 1

    def _format_growth(self, figure: str, place: str) -> list[str]:
        medians = map(format_number, self._medians(figure, place))
        return [figure, place, *medians, f"{self._growth(figure, place):+.1%}"]

    def _format_day(self, figure: str, day: int) -> str:
        samples = [
            self._values(figure, place, range(day, day + 1))
            for place in self.series[figure]
        ]
        medians = [statistics.median(values) for values in samples if values]
        return " / ".join(map(format_number, medians))
