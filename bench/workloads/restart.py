"""Parts `restart` and `window`: the memory of a million unflushed series, and the recovery from `kill -9`."""

import time

from bench.servers import Server
from bench.workloads.backends import POLL_INTERVAL_S, Backend, Settings
from bench.workloads.comparison import METRICS_COMPARISON_DELAY_S, new_table
from bench.workloads.event_queries import sum_samples
from bench.workloads.load import SCRAPE_INTERVAL_S, generate, scrape_spec, write_load
from bench.workloads.report import Table

SERIES_PER_HOST = 200
# The load is generated in pieces of at most this duration, because all of it may not fit in memory.
MAX_CHUNK_DURATION_S = 180
# Samples that are still missing this long after the last change of their count are lost.
LOSS_TIMEOUT_S = 5


def wait_for_samples(server: Server, url: str, expected: int) -> tuple[float, float]:
    """Returns the count that a query settles on, and the time from the server's start until its first such result."""
    count = -1.0
    changed_s = time.monotonic()
    while count != expected and time.monotonic() < changed_s + LOSS_TIMEOUT_S:
        _, current = sum_samples(server.get(url))
        if current != count:
            count = current
            changed_s = time.monotonic()
        time.sleep(POLL_INTERVAL_S)
    return count, changed_s - server.started_s


def measure(settings: Settings, backend: Backend, duration_s: int) -> dict[str, float]:
    series = settings.pick(1_000_000, 2000)
    end_s = int(time.time()) - METRICS_COMPARISON_DELAY_S
    chunk_s = min(duration_s, MAX_CHUNK_DURATION_S)

    # Leaving the context kills the server, right after the last acknowledgement.
    with backend.start(settings.directory) as deployment:
        for offset_s in range(0, duration_s, chunk_s):
            spec = scrape_spec(series, chunk_s, offset_s)
            write_load(deployment, generate(settings, spec, end_s - duration_s))
        figures = {
            "CPU seconds": deployment.cpu_s(),
            "Peak memory, MiB": deployment.peak_mib(),
            "Anonymous memory per series, bytes": (
                deployment.servers["metrics"].anonymous_mib() * 2**20 / series
            ),
        }

    query = f"sum(count_over_time(node_load1[{duration_s + SCRAPE_INTERVAL_S}s]))"
    url = f"/api/v1/query?query={query}&time={end_s}&nocache=1"
    expected = series // SERIES_PER_HOST * duration_s // SCRAPE_INTERVAL_S
    with backend.start(settings.directory, keep_data=True) as deployment:
        count, after_s = wait_for_samples(deployment.servers["metrics"], url, expected)

    if backend.is_tricord and count != expected:
        raise RuntimeError(f"{query} returned {count} instead of {expected}")
    return figures | {
        "Time from the restart to a final result, s": after_s,
        "Acknowledged samples that are lost, %": 100 * (1 - count / expected),
    }


def compare(settings: Settings, scrapes: int) -> list[Table]:
    table = new_table(settings, f"{scrapes} scrapes, then `kill -9`")
    table.add_columns(
        [
            measure(settings, backend, scrapes * SCRAPE_INTERVAL_S)
            for backend in [settings.tricord, settings.peer]
        ]
    )
    return [table]


def run_restart(settings: Settings) -> list[Table]:
    return compare(settings, 4)


def run_window(settings: Settings) -> list[Table]:
    return compare(settings, 120)
