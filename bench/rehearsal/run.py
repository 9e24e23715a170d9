"""Rehearses a release: upgrades a cluster under load, goes back and forward again, breaks the application and a node, and restores backups.

While it runs, the web UI is at the base port, for the user `operator` with the password `rehearsal`.
"""

import argparse
import contextlib
import re
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

from bench.lab.faults import FAULTS, Culprit
from bench.lab.network import spawn
from bench.lab.stack import Stack
from bench.rehearsal import settings
from bench.rehearsal.application import Forwarder, scrape_job
from bench.rehearsal.cluster import install
from bench.rehearsal.deployment import Deployment
from bench.rehearsal.notifications import INCIDENT
from bench.rehearsal.report import check, log, run_in_directory, wait_for
from bench.rehearsal.resources import ResourceMonitor
from bench.rehearsal.rollback import Rollback
from bench.rehearsal.settings import TENANTS, connect
from bench.servers import start_at

# The pause after each role has changed its release, in which rules and notifications run with mixed versions.
MIXED_VERSIONS_S = 30
# With this seed, each fault fails well over 5% of the gateway's requests.
SEED = 4
DEFAULT_FAULTS = "deployment-throws,api-500,column-renamed"
# The time without a fault that root cause analysis gets as a baseline.
BASELINE_S = 240
# An incident is resolved 10 minutes after its recovery.
RESOLUTION_TIMEOUT_S = 20 * 60
# The traces of a longer run would exceed the limit of one search.
MAX_MINUTES = 150


def is_named(culprit: Culprit, text: str) -> bool:
    return any(name in text for name in culprit.names)


def is_explained(culprit: Culprit, text: str) -> bool:
    return is_named(culprit, text) and bool(re.search(culprit.explanation, text))


class Rehearsal:
    def __init__(
        self, old: Path, new: Path, base_port: int, cleanup: contextlib.ExitStack
    ) -> None:
        """Starts the application, the old release and the load."""
        self.new = new

        Path("lab").mkdir()
        self.stack = Stack(0, str(SEED), Path("lab").resolve(), Forwarder)
        self.forwarder: Forwarder = self.stack.recorder
        cleanup.callback(self.stack.stop)
        self.stack.start()

        address = f"127.0.0.1:{base_port + 3}"
        exporter = [
            "prometheus-node-exporter",
            f"--web.listen-address={address}",
            "--collector.disable-defaults",
        ]
        exporter += [
            f"--collector.{name}"
            for name in (
                "cpu",
                "meminfo",
                "loadavg",
                "diskstats",
                "netdev",
                "stat",
                "uname",
                "time",
                "vmstat",
            )
        ]
        cleanup.enter_context(
            start_at(exporter, address, "/", Path("node-exporter.txt"))
        )

        host_job = scrape_job("node", "host", ("127.0.0.1", base_port + 3))
        jobs = [*self.forwarder.scrape_jobs, host_job]
        settings.write(
            "prometheus.yaml",
            {"global": {"scrape_interval": "15s"}, "scrape_configs": jobs},
        )

        self.deployment = Deployment(
            old, base_port, cleanup, scrape_config="velo@prometheus.yaml"
        )
        self.rollback = Rollback(self.deployment, new, MIXED_VERSIONS_S)
        self.cluster = self.deployment.cluster
        self.inbox = self.deployment.inbox

        self.readers = {
            tenant: connect(self.cluster.query_url, tenant) for tenant in TENANTS
        }
        spawn(self.forwarder.forward_forever, connect(self.cluster.write_url, "velo"))
        self.monitor = ResourceMonitor(self.cluster)
        cleanup.callback(self.monitor.stop)

    def run(self, duration_s: float, faults: list[str]) -> None:
        started_s = time.time()
        time.sleep(max(60, duration_s / 20))

        self.rollback.run()
        self.configure()
        time.sleep(max(0, started_s + BASELINE_S - time.time()))

        for name in faults:
            with self.fault(name):
                pass
        with self.fault("cache-stopped", "RedisDown"):
            self.cluster.kill_node("1")
        self.cluster.replace_node("1")
        self.deployment.compare("the repaired cluster")

        self.deployment.compact()
        with self.deployment.restore_backup(self.new, "new-backup") as url:
            self.check_configuration(url)

        log("continuing the load")
        ended = [
            entry
            for entry in self.inbox.expectations
            if entry.alerts and entry is not self.deployment.lasting_alert
        ]
        wait_for(
            "all incidents to be resolved",
            lambda: all(entry.is_resolved() for entry in ended),
            RESOLUTION_TIMEOUT_S,
        )
        time.sleep(max(0, started_s + duration_s - time.time()))
        log(f"the load has run for {(time.time() - started_s) / 60:.0f} minutes")
        self.finish()

    def configure(self) -> None:
        """Pushes a group, which the old release cannot do, and creates the SLO."""
        writer = connect(self.cluster.write_url, "velo")
        writer.send("/metrics/job/billing", b"billed_trips 42\n", "text/plain", "PUT")

        self.readers["velo"].send(
            "/api/v1/slos/gateway", b"{service: gateway, objective: 99}", method="PUT"
        )

    def check_configuration(self, url: str) -> None:
        """Checks the pushed group, and compares the SLO with the gateway's spans."""
        owner = connect(url, "velo")
        pushed = [series["value"][1] for series in owner.query("billed_trips")]
        check(pushed == ["42"], f"{url}: the pushed group has the values {pushed}")

        other = connect(url, "platform")
        check(
            not other.query("billed_trips"), f"{url}: the pushed group crossed tenants"
        )
        check(
            not other.get("/api/v1/slos")["data"]["slos"],
            f"{url}: the SLO crossed tenants",
        )

        # The last fault ended before the backup, and all of its spans had arrived by then.
        end_s = int(self.inbox.expectations[-1].end_s) - 30
        status = owner.get("/api/v1/slos/gateway", time=end_s)["data"]["status"]
        outcomes = [
            failed
            for time_s, failed in self.forwarder.gateway_requests
            if time_s < status["period"]["end"]
        ]
        figures = f"the SLO has {status['bad']} bad of {status['total']} requests, and the spans have {sum(outcomes)} of {len(outcomes)}"
        check(
            (status["bad"], status["total"]) == (sum(outcomes), len(outcomes)),
            f"{url}: {figures}",
        )
        log(figures)

    @contextlib.contextmanager
    def fault(self, name: str, *more_alerts: str) -> Iterator[None]:
        """Injects a fault. When the context ends, awaits the notifications, repairs the fault and awaits the recovery."""
        rules = [
            self.inbox.expect("velo", alert, name)
            for alert in ("RequestsFailing", *more_alerts)
        ]
        incident = self.inbox.expect("velo", INCIDENT, name)

        with contextlib.contextmanager(FAULTS[name])(
            self.stack, Random(f"{SEED} {name}")
        ) as injection:
            log(f"injected {name}: {injection}")
            yield
            wait_for(
                f"the notifications of {name}",
                lambda: all(entry.alerts for entry in [*rules, incident]),
            )
            for entry in [*rules, incident]:
                entry.end_s = time.time()

        [culprit] = injection.culprits
        for alert in rules[0].alerts[:1]:
            cause = alert.annotations.get("incident_cause", "")
            evidence = alert.annotations.get("incident_evidence", "")
            is_correct = is_named(culprit, cause)
            check(is_correct, f"the rule's alert for {name} blames {cause}: {evidence}")
        for alert in incident.alerts[-1:]:
            cause = alert.labels["entity"]
            summary = alert.annotations["summary"]
            is_correct = is_named(culprit, cause) and is_explained(culprit, summary)
            check(is_correct, f"the incident of {name} blames {cause}: {summary}")

        wait_for(
            f"the alerts of {name} to be resolved",
            lambda: all(entry.is_resolved() for entry in rules),
        )
        if incident.incident_id:
            path = f"/api/v1/incidents/{incident.incident_id}"
            wait_for(
                f"the incident of {name} to recover",
                lambda: self.readers["velo"].get(path)["data"].get("recovered"),
            )

    def finish(self) -> None:
        self.monitor.stop()
        self.monitor.check_levels()
        self.cluster.wait_until_healthy()
        self.check_configuration(self.cluster.query_url)

        for tenant, jobs in zip(
            TENANTS,
            [{"haproxy", "postgres", "redis", "rabbitmq", "node"}, set()],
            strict=True,
        ):
            scraped = {
                series["metric"]["job"]
                for series in self.readers[tenant].query("up == 1")
            }
            check(scraped == jobs, f"{tenant} has the scrape jobs {scraped}")

        self.deployment.finish()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "old", type=Path, help="the binary or tarball of the previous release"
    )
    parser.add_argument("new", type=Path, help="the binary or tarball of this release")
    parser.add_argument(
        "--minutes",
        type=float,
        default=60,
        help="the minimum duration of the load; a trial with 0 takes about 40",
    )
    parser.add_argument(
        "--faults",
        default=DEFAULT_FAULTS,
        help="the lab's faults to inject before the one that accompanies the loss of a node",
    )
    parser.add_argument(
        "--base-port", type=int, default=24000, help="the first of 200 ports"
    )
    parser.add_argument(
        "--keep", action="store_true", help="keep the files of a successful run"
    )
    options = parser.parse_args()
    if options.minutes > MAX_MINUTES:
        parser.error(f"--minutes must be at most {MAX_MINUTES}")

    old_source = options.old.resolve()
    new_source = options.new.resolve()
    with (
        run_in_directory("rehearsal", options.keep) as directory,
        contextlib.ExitStack() as cleanup,
    ):
        # PostgreSQL may run as another user.
        directory.chmod(0o755)
        old = install(old_source, directory / "old")
        new = install(new_source, directory / "new")

        rehearsal = Rehearsal(old, new, options.base_port, cleanup)
        rehearsal.run(options.minutes * 60, options.faults.replace(",", " ").split())


if __name__ == "__main__":
    main()
