"""Runs a cluster of three nodes through a month of accelerated time, and checks its results and the growth of its resources.

The wall clock advances in steps, and each step is followed by the data of the skipped time. Flushes, retention, the cold tier and rules
follow that clock. Leases, timeouts and the compaction timer use the monotonic clock, which runs at the normal speed.
"""

import argparse
import collections
import contextlib
import resource
import time
from pathlib import Path

from bench.rehearsal.client import Client
from bench.rehearsal.cluster import ALL_ROLES, Cluster, Process, install, run
from bench.rehearsal.ledger import DAY_S
from bench.rehearsal.report import TIMEOUT_S, check, log, poll_until, run_in_directory
from bench.rehearsal.settings import connect
from bench.rehearsal.webhook import serve_webhook
from bench.soak import activity, settings
from bench.soak.activity import INSPECTIONS, RULE_EVALUATIONS, sum_metrics
from bench.soak.clock import SteppedClock, unlink_shared_memory
from bench.soak.faults import Faults
from bench.soak.growth import RESTART, RESTART_CPU, GrowthMonitor
from bench.soak.ledger import Ledger
from bench.soak.settings import BACKUPS, MAX_STORED_DAYS, RETENTION_DAYS, TENANT
from bench.soak.workload import OUTAGE_INTERVAL_DAYS, Workload

MIN_DAYS = MAX_STORED_DAYS + 2
STEPS_PER_DAY = [24, 12, 8, 6, 4, 3, 2, 1]
# The nodes need more than a second to agree on a step of the clock, and then its data is written and inspected.
MIN_STEP_S = 3
# The share of the duration for steps. The remainder is for comparisons, backups and restarts.
STEP_SHARE = 0.8

# After a clock jump, rules notify only when two minutes have passed without one. A step below 30 seconds is not a jump.
SMALL_STEP_S = 25
SMALL_STEPS = 5
SMALL_STEP_PAUSE_S = 1.5

FAULT_STEPS = 4
RESTARTS_PER_DAY = 2
KEPT_BACKUPS = 3


def connect_to(node: Process) -> Client:
    return connect(node.server.url, TENANT)


class Soak:
    def __init__(
        self, binary: Path, options: argparse.Namespace, cleanup: contextlib.ExitStack
    ) -> None:
        """Starts the cluster."""
        self.days: int = options.days
        self.day_s: float = options.minutes * 60 / self.days
        stepping_s = self.day_s * STEP_SHARE
        self.steps_per_day = next(
            (count for count in STEPS_PER_DAY if count * MIN_STEP_S <= stepping_s), 1
        )
        self.step_s = max(MIN_STEP_S, stepping_s / self.steps_per_day)
        log(f"a day has {self.steps_per_day} steps of {self.step_s:.1f} s")

        # The days of the test start at noon, so that the retention cutoff of a comparison is inside a stored day.
        start_s = (int(time.time()) // DAY_S + 1) * DAY_S + DAY_S // 2
        self.clock = SteppedClock(start_s)
        self.workload = Workload(start_s, self.steps_per_day)
        self.ledger = Ledger(self.workload, self.clock)
        self.faults = Faults(self.clock)
        self.monitor = GrowthMonitor(self.days)

        self.webhook = cleanup.enter_context(serve_webhook())
        settings.write_cluster_settings(self.step_s, self.webhook.url)
        self.cluster = Cluster(binary, options.base_port, [ALL_ROLES])
        cleanup.callback(self.cluster.close)
        self.nodes = list(self.cluster.processes)
        for node in self.nodes:
            node.variables = self.clock.add_clock(node.name)
        self.cluster.start()
        for node in self.nodes:
            unlink_shared_memory(node.server.process.pid)
        connect_to(self.nodes[0]).send(settings.SLO_PATH, settings.SLO, method="PUT")

        # The other two nodes run until the end, so that restarts hide no leak.
        self.restarted: Process | None = None
        self.started = time.monotonic()

    def run(self) -> None:
        middle_day = self.days // 2
        middle_metrics: collections.Counter[str] = collections.Counter()
        for day in range(1, self.days + 1):
            self.run_day(day)
            if day == middle_day:
                middle_metrics = sum_metrics(self.lasting_nodes())

        self.monitor.check_growth(self.restarted.name)
        self.check_activity(middle_metrics)
        activity.wait_for_bucket_cleanup(self.clock.now_s())
        self.check_restore()
        self.cluster.check_processes()

    def lasting_nodes(self) -> list[Process]:
        return [node for node in self.nodes if node is not self.restarted]

    def responsive_nodes(self) -> list[Process]:
        return [node for node in self.nodes if node.name not in self.faults.frozen]

    def run_day(self, day: int) -> None:
        steps = range((day - 1) * self.steps_per_day, day * self.steps_per_day)
        with self.inject_fault(day):
            for step in steps[:FAULT_STEPS]:
                self.run_step(day, step)
        for step in steps[FAULT_STEPS:]:
            self.run_step(day, step)

        self.cluster.wait_until_healthy()
        self.compare(day)
        self.back_up()
        if any(day in period for period in self.monitor.periods):
            self.measure_restarts(day)
        self.monitor.log_day(day)

    def inject_fault(self, day: int) -> contextlib.AbstractContextManager[None]:
        """Returns the day's fault. Both halves of the test have the same faults, before the days that are compared."""
        faults = {
            2: self.faults.frozen_node,
            4: self.faults.wrong_clock,
            6: self.faults.slow_node,
            8: self.faults.bucket_outage,
        }
        fault = faults.get(day % (self.days // 2))
        if not fault or any(day in period for period in self.monitor.periods):
            return contextlib.nullcontext()

        node = self.nodes[day % len(self.nodes)]
        log(f"day {day}: injecting the fault {fault.__name__} at {node.name}")
        return fault(node)

    def run_step(self, day: int, step: int) -> None:
        end_s = self.workload.step_start_s(step + 1)
        self.clock.step_to(end_s)
        batch = self.workload.generate(step)

        nodes = self.responsive_nodes()
        for node in nodes:
            self.wait_for_clock(node, end_s)
        client = connect_to(nodes[step % len(nodes)])
        self.ledger.write(client, batch)
        inspections = sum_metrics(nodes)[INSPECTIONS]

        self.monitor.sample(day, nodes)
        activity.run_user_query(connect_to(nodes[day % len(nodes)]), step, end_s)
        if self.workload.failing_backend(step):
            self.let_rules_notify()
            inspections = sum_metrics(nodes)[INSPECTIONS]

        # An inspection between a step and its data would find an ingestion outage, so the next step directly follows an inspection.
        due = self.started + (step + 1) * self.day_s / self.steps_per_day
        if time.monotonic() < due + self.day_s:
            poll_until(
                lambda: sum_metrics(nodes)[INSPECTIONS] > inspections,
                2 * self.step_s,
                0.2,
            )

    def wait_for_clock(self, node: Process, time_s: int) -> None:
        """Waits until a node uses the new time. It distrusts a jump of its clock until most nodes have made the same."""
        reader = connect_to(node)
        has_stepped = poll_until(
            lambda: float(reader.query("time()")[0]) >= time_s - 1, TIMEOUT_S, 0.1
        )
        if not has_stepped:
            raise RuntimeError(f"{node.name} does not follow the clock")

    def let_rules_notify(self) -> None:
        for _ in range(SMALL_STEPS):
            time.sleep(SMALL_STEP_PAUSE_S)
            self.clock.step_to(self.clock.now_s() + SMALL_STEP_S)
        time.sleep(SMALL_STEP_PAUSE_S)

    def compare(self, day: int) -> None:
        """Compares the newest day, the oldest retained day and the newest expired day. Twice, it compares all days."""
        days = [day - RETENTION_DAYS, day - RETENTION_DAYS + 1, day]
        if day in (self.days // 2, self.days):
            days = list(range(1, day + 1))

        reader = connect_to(self.nodes[day % len(self.nodes)])
        self.ledger.compare(f"day {day}", reader, [each for each in days if each > 0])
        self.ledger.check_slo(f"day {day}", reader)

    def back_up(self) -> None:
        flags = [f"--into={BACKUPS}", f"--keep={KEPT_BACKUPS}", self.cluster.metadata]
        run(self.cluster.binary, "cluster", "backup", *flags)

    def measure_restarts(self, day: int) -> None:
        """Measures the time from a crash until the node is ready."""
        if not self.restarted:
            # The nodes that inspect and evaluate rules must keep running.
            self.restarted = min(self.nodes, key=count_periodic_work)

        node = self.restarted
        for _ in range(RESTARTS_PER_DAY):
            node.kill()
            started = time.monotonic()
            node.start(self.cluster.binary)
            is_ready = poll_until(node.is_ready, TIMEOUT_S, 0.05)

            self.monitor.record(day, RESTART, node.name, time.monotonic() - started)
            self.monitor.record(day, RESTART_CPU, node.name, node.server.cpu_s())
            check(is_ready, f"{node.name} is not ready after a restart")

            unlink_shared_memory(node.server.process.pid)
            self.cluster.wait_until_healthy()

    def check_activity(self, middle_metrics: collections.Counter[str]) -> None:
        # All work is due at least daily, but a compaction starts at most once a minute.
        min_count = self.days // 2 * min(1, self.day_s / 60)
        end_metrics = sum_metrics(self.lasting_nodes())
        activity.check_work(middle_metrics, end_metrics, min_count)

        # Inspection can miss an outage while the test is behind its schedule. The data of longer steps is too sparse for most checks.
        is_hourly = self.steps_per_day == STEPS_PER_DAY[0]
        min_incidents = self.days // OUTAGE_INTERVAL_DAYS // 2 if is_hourly else 1
        reader = connect_to(self.nodes[0])
        activity.check_incidents(reader, len(self.webhook.fingerprints), min_incidents)

    def check_restore(self) -> None:
        backup_s = self.clock.now_s()
        self.back_up()
        run(self.cluster.binary, "check", BACKUPS)

        file = settings.write_restore_settings()
        with self.cluster.restore(self.cluster.binary, file, BACKUPS) as url:
            reader = connect(url, TENANT)
            place = "the restored backup"
            self.ledger.compare_backup(place, reader, self.days, backup_s)
            self.ledger.check_slo(place, reader)


def count_periodic_work(node: Process) -> tuple[float, float]:
    metrics = node.read_metrics()
    return metrics[INSPECTIONS], metrics[RULE_EVALUATIONS]


def log_cpu_usage(elapsed_s: float) -> None:
    for name, who in [
        ("the test", resource.RUSAGE_SELF),
        ("Tricord", resource.RUSAGE_CHILDREN),
    ]:
        usage = resource.getrusage(who)
        cores = (usage.ru_utime + usage.ru_stime) / elapsed_s
        log(f"{name} used {cores:.2f} cores for {elapsed_s / 60:.1f} minutes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the binary or tarball to test")
    parser.add_argument(
        "--minutes",
        type=float,
        default=50,
        help="the approximate duration; a shorter day has fewer steps, and therefore less data",
    )
    parser.add_argument("--days", type=int, default=30, help="the simulated duration")
    parser.add_argument(
        "--base-port", type=int, default=24200, help="the first of 50 ports"
    )
    parser.add_argument(
        "--keep", action="store_true", help="keep the files of a successful run"
    )
    options = parser.parse_args()
    if options.days < MIN_DAYS:
        parser.error(f"--days must be at least {MIN_DAYS}, so that data expires")

    source = options.binary.resolve()
    started = time.monotonic()
    with run_in_directory("soak", options.keep) as directory:
        binary = install(source, directory / "bin")
        with contextlib.ExitStack() as cleanup:
            Soak(binary, options, cleanup).run()
        log_cpu_usage(time.monotonic() - started)


if __name__ == "__main__":
    main()
