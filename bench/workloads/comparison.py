"""The parts that compare Tricord with the Victoria servers: `metrics`, `logs`, `traces`, `live` and `tenants`."""

import contextlib
import statistics
import time

from bench.workloads.backends import Backend, Deployment, Settings
from bench.workloads.event_queries import build_log_queries, build_trace_queries
from bench.workloads.load import (
    LiveWriter,
    Load,
    LoadSpec,
    generate,
    generate_continuation,
    keep_writing,
    scrape_spec,
    write_load,
)
from bench.workloads.metric_queries import build_metric_queries
from bench.workloads.queries import Query, results_agree, time_query
from bench.workloads.report import Table, progress

HOUR_S = 3600
UNITS = {"metrics": "sample", "logs": "line", "traces": "span"}
# Real-time writes per second and signal.
WRITES_PER_S = 50
# The real-time load must outlast the initial load, the measurement and the queries.
CONTINUATION_DURATION_S = 900
# Maximum time for the peers to make the last write searchable.
VISIBILITY_TIMEOUT_S = 15
# VictoriaMetrics hides the last 30 seconds from queries, so its results are compared before that.
METRICS_COMPARISON_DELAY_S = 60


def new_table(settings: Settings, title: str, has_queries: bool = False) -> Table:
    columns = [settings.tricord.name, settings.peer.name]
    return Table(title, columns, is_comparison=True, has_queries=has_queries)


def summarize_latencies(latencies_ms: list[float]) -> dict[str, float]:
    percentiles = statistics.quantiles(latencies_ms, n=100, method="inclusive")
    return {
        "p50 write latency, ms": percentiles[49],
        "p99 write latency, ms": percentiles[98],
    }


def generate_history(settings: Settings, specs: list[LoadSpec]) -> list[Load]:
    end_s = int(time.time())
    return [generate(settings, spec, end_s - spec.duration_s) for spec in specs]


def measure_round(settings: Settings, backend: Backend, load: Load) -> dict[str, float]:
    """Writes the load to an empty backend at full speed, and returns the figures by name."""
    with backend.start(settings.directory, [load.spec.signal]) as deployment:
        before_s = deployment.cpu_s()
        started = time.perf_counter()
        latencies_ms = write_load(deployment, load)
        wall_s = time.perf_counter() - started

        deployment.flush()
        deployment.compact()
        cpu_s = deployment.cpu_s() - before_s
        peak_mib = deployment.peak_mib()
        disk_bytes = deployment.stop()

    unit = UNITS[load.spec.signal]
    return {
        f"CPU seconds per million {unit}s": cpu_s * 1e6 / load.records,
        "Time until acknowledged, s": wall_s,
        **summarize_latencies(latencies_ms),
        "Peak memory, MiB": peak_mib,
        f"Disk space per {unit}, bytes": disk_bytes / load.records,
    }


def measure_bulk(settings: Settings, spec: LoadSpec) -> Table:
    [load] = generate_history(settings, [spec])
    backends = [settings.tricord, settings.peer]

    rounds: list[list[dict[str, float]]] = [[], []]
    for number in range(settings.pick(3, 1)):
        for index in [1, 0] if number % 2 else [0, 1]:
            progress(f"writing {spec.signal} to {backends[index].name} at full speed")
            rounds[index].append(measure_round(settings, backends[index], load))

    table = new_table(settings, f"Bulk load of {load.records:,} {UNITS[spec.signal]}s")
    for name in rounds[0][0]:
        table.rows[name] = [
            statistics.median(figures[name] for figures in results)
            for results in rounds
        ]
    return table


def build_queries(history: Load, metrics_delay_s: int = 0) -> list[Query]:
    """Returns the queries of a load, with ranges that extend to the newest data."""
    now_s = int(time.time())
    if history.spec.signal == "metrics":
        return build_metric_queries(history.start_s, now_s - metrics_delay_s)

    build = build_log_queries if history.spec.signal == "logs" else build_trace_queries
    queries = build(history.start_s, now_s, history.trace_ids[0])
    if history.spec.tenants == 1:
        return queries
    # The known trace belongs to another tenant than the queried one.
    return [q for q in queries if q.name not in ["Trace by ID", "Lines of a trace"]]


def measure_writes(
    deployments: list[Deployment], writers: list[LiveWriter], duration_s: int
) -> tuple[list[float], list[list[float]]]:
    """Returns each deployment's share of a core and the latencies of each write, while no query runs."""
    before_s = [deployment.cpu_s() for deployment in deployments]
    earlier_writes = [len(writer.latencies_ms) for writer in writers]
    time.sleep(duration_s)

    cores = [
        (deployment.cpu_s() - cpu_s) / duration_s
        for deployment, cpu_s in zip(deployments, before_s)
    ]
    writes = [
        latencies
        for writer, earlier in zip(writers, earlier_writes)
        for latencies in writer.latencies_ms[earlier:]
    ]
    return cores, writes


def time_queries(
    settings: Settings, deployments: list[Deployment], histories: list[Load]
) -> Table:
    table = new_table(settings, "Queries during writes, ms", has_queries=True)
    for history in histories:
        signal = history.spec.signal
        prefix = f"{signal.capitalize()}: " if len(histories) > 1 else ""

        for index in range(len(build_queries(history))):
            query = build_queries(history)[index]
            times_ms = time_query(deployments, signal, query, settings.pick(7, 1))
            table.rows[prefix + query.name] = times_ms
    return table


def find_differences(deployments: list[Deployment], histories: list[Load]) -> list[str]:
    deadline = time.monotonic() + VISIBILITY_TIMEOUT_S
    return [
        query.name
        for history in histories
        for query in build_queries(history, METRICS_COMPARISON_DELAY_S)
        if not results_agree(deployments, history.spec.signal, query, deadline)
    ]


def measure_live(settings: Settings, specs: list[LoadSpec]) -> list[Table]:
    """Loads the history, and continues it in real time: first alone, and then with queries."""
    histories = generate_history(settings, specs)
    duration_s = settings.pick(CONTINUATION_DURATION_S, 150)
    continuations = [
        generate_continuation(settings, history, duration_s, WRITES_PER_S)
        for history in histories
    ]

    with contextlib.ExitStack() as stack:
        deployments = []
        for backend in [settings.tricord, settings.peer]:
            progress(f"writing the history to {backend.name}")
            started = backend.start(settings.directory, [spec.signal for spec in specs])
            deployments.append(stack.enter_context(started))
            for history in histories:
                write_load(deployments[-1], history)

        progress("writing in real time")
        writers = [LiveWriter(deployments, load) for load in continuations]
        with keep_writing(writers):
            # The servers finish processing the history in this time.
            time.sleep(settings.pick(10, 1))
            for deployment in deployments:
                deployment.reset_peak_memory()

            cores, writes_ms = measure_writes(
                deployments, writers, settings.pick(60, 5)
            )
            queries = time_queries(settings, deployments, histories)

        covered_s = time.time() - min(history.start_s for history in histories)
        peaks_mib = [deployment.peak_mib() for deployment in deployments]
        queries.wrong_results = find_differences(deployments, histories)

        columns = []
        for index, deployment in enumerate(deployments):
            # Tricord flushes too rarely for the measurement to contain its share of a flush.
            before_s = deployment.cpu_s()
            deployment.flush()
            flush_cores = (deployment.cpu_s() - before_s) / covered_s

            deployment.compact()
            columns.append(
                {
                    "CPU, % of a core": 100 * (cores[index] + flush_cores),
                    **summarize_latencies([write[index] for write in writes_ms]),
                    "Peak memory with queries, MiB": peaks_mib[index],
                    "Disk space, MB": deployment.stop() / 1e6,
                }
            )

    writes = new_table(
        settings, f"Small writes in real time, {len(writes_ms):,} measured"
    )
    writes.add_columns(columns)
    return [writes, queries]


def measure_signal(settings: Settings, spec: LoadSpec) -> list[Table]:
    return [measure_bulk(settings, spec), *measure_live(settings, [spec])]


def run_metrics(settings: Settings) -> list[Table]:
    spec = scrape_spec(settings.pick(10_000, 2000), settings.pick(6, 1) * HOUR_S)
    return measure_signal(settings, spec)


def run_logs(settings: Settings) -> list[Table]:
    bytes_per_s = settings.pick(200, 5) * 1e6 / HOUR_S
    return measure_signal(settings, LoadSpec("logs", 1000, bytes_per_s, HOUR_S))


def run_traces(settings: Settings) -> list[Table]:
    spans_per_s = settings.pick(1_000_000, 30_000) / HOUR_S
    return measure_signal(settings, LoadSpec("traces", 8, spans_per_s, HOUR_S))


def run_live(settings: Settings) -> list[Table]:
    duration_s = HOUR_S // 2
    specs = [
        scrape_spec(settings.pick(20_000, 2000), duration_s),
        LoadSpec("logs", 200, settings.pick(50_000, 2000), duration_s),
        LoadSpec("traces", 200, settings.pick(800, 20), duration_s),
    ]
    return measure_live(settings, specs)


def run_tenants(settings: Settings) -> list[Table]:
    duration_s = settings.pick(600, 15)
    tenants = settings.pick(500, 20)
    # The history has small requests too, so that no tenant has long gaps.
    specs = [
        LoadSpec("logs", 12, 50_000, duration_s, 50_000 // WRITES_PER_S, tenants),
        LoadSpec("traces", 2, 800, duration_s, 800 // WRITES_PER_S, tenants),
    ]
    return measure_live(settings, specs)
