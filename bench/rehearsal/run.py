"""Rehearses a release: upgrades a cluster under load, breaks the application and a node, and restores backups.

While it runs, the web UI is at the base port, for the user `operator` with the password `rehearsal`.
"""

import argparse
import contextlib
import itertools
import json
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
from bench.rehearsal.cluster import ALL_ROLES, Cluster, install, run
from bench.rehearsal.rollback import check_downgrade_is_refused
from bench.rehearsal.ledger import Backup, Ledger
from bench.rehearsal.notifications import INCIDENT, Inbox
from bench.rehearsal.report import check, log, run_in_directory, wait_for
from bench.rehearsal.resources import ResourceMonitor
from bench.rehearsal.settings import RULE_INTERVAL_S, TENANTS, connect
from bench.servers import start_at

DASHBOARD = (
    Path(__file__).resolve().parents[2] / "deploy/monitoring/dashboards/cluster.json"
)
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
        self.old = old
        self.new = new
        self.inbox = Inbox(("127.0.0.1", base_port + 2))
        self.cluster = Cluster(old, base_port)
        cleanup.callback(self.cluster.close)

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
        for tenant in TENANTS:
            settings.write_tenant_files(tenant, self.inbox.url)
        settings.write_cluster_settings(self.cluster.query_url)
        # This alert must stay active through the upgrade and the loss of a node.
        self.lasting_alert = self.inbox.expect(
            "platform", "LedgerIsWritten", "the ledger"
        )
        self.cluster.start()

        self.readers = {
            tenant: connect(self.cluster.query_url, tenant) for tenant in TENANTS
        }
        self.ledgers = [
            Ledger(tenant, connect(self.cluster.write_url, tenant))
            for tenant in TENANTS
        ]
        spawn(self.forwarder.forward_forever, connect(self.cluster.write_url, "velo"))
        self.monitor = ResourceMonitor(self.cluster)
        cleanup.callback(self.monitor.stop)

    def run(self, duration_s: float, faults: list[str]) -> None:
        started_s = time.time()
        wait_for(
            "the old release's first notification", lambda: self.lasting_alert.alerts
        )
        time.sleep(max(60, duration_s / 20))

        self.move_day_to_cold_tier()
        self.upgrade()
        self.configure()
        time.sleep(max(0, started_s + BASELINE_S - time.time()))

        for name in faults:
            with self.fault(name):
                pass
        with self.fault("cache-stopped", "RedisDown"):
            self.cluster.kill_node("1")
        self.cluster.replace_node("1")
        self.compare("the repaired cluster", self.cluster.query_url)

        self.move_day_to_cold_tier()
        with self.restore(self.new, self.back_up("new-backup")) as url:
            self.check_configuration(url)

        log("continuing the load")
        ended = [
            entry
            for entry in self.inbox.expectations
            if entry.alerts and entry is not self.lasting_alert
        ]
        wait_for(
            "all incidents to be resolved",
            lambda: all(entry.is_resolved() for entry in ended),
            RESOLUTION_TIMEOUT_S,
        )
        time.sleep(max(0, started_s + duration_s - time.time()))
        log(f"the load has run for {(time.time() - started_s) / 60:.0f} minutes")
        self.finish()

    def move_day_to_cold_tier(self) -> None:
        def count_moves() -> float:
            nodes = self.cluster.running("querier", ALL_ROLES)
            return sum(
                node.read_metrics()["tricord_cold_moved_days_total"] for node in nodes
            )

        connect(self.cluster.query_url, "operator").send("/api/v1/admin/merge", b"")
        wait_for("data to reach the cold tier", count_moves)
        log(f"the data nodes have uploaded {count_moves():.0f} days of shards")

    def back_up(self, location: str) -> Backup:
        start_s = time.time()
        self.cluster.admin("backup", f"--into={location}")
        backup = Backup(location, start_s, time.time())

        log(run(self.cluster.binary, "check", location))
        return backup

    @contextlib.contextmanager
    def restore(self, binary: Path, backup: Backup) -> Iterator[str]:
        file = settings.write_storage_settings(f"restored-{backup.location}")
        with self.cluster.restore(binary, file, backup.location) as url:
            self.compare(f"the restored {backup.location}", url, backup)
            yield url

    def compare(self, place: str, url: str, backup: Backup | None = None) -> None:
        for ledger in self.ledgers:
            ledger.compare(place, connect(url, ledger.tenant), backup)

    def upgrade(self) -> None:
        run(self.new, "rules", "check", *(f"{tenant}-rules.yaml" for tenant in TENANTS))
        run(self.new, "config", "--config=cluster.yaml")
        run(self.new, "check-web-config", "web.yaml", "--access=access.yaml")
        backup = self.back_up("old-backup")
        self.cluster.wait_until_healthy()

        self.cluster.upgrade(self.new)
        self.compare("the upgraded cluster", self.cluster.query_url)
        for ledger in self.ledgers:
            ledger.backdate_days += 1

        with self.restore(self.old, backup):
            pass
        for role in ("metadata", "querier"):
            check_downgrade_is_refused(self.cluster, self.old, role)

    def configure(self) -> None:
        """Enables the features that the old release lacks."""
        settings.write_cluster_settings(
            self.cluster.query_url, incident_notifications="critical"
        )
        self.cluster.restart("proxy")

        dashboard = {"dashboard": json.loads(DASHBOARD.read_text()), "overwrite": True}
        self.readers["velo"].send(
            "/grafana/api/dashboards/db", json.dumps(dashboard).encode()
        )
        self.readers["velo"].send(
            "/api/v1/slos/gateway", b"{service: gateway, objective: 99}", method="PUT"
        )

    def check_configuration(self, url: str) -> None:
        """Checks the dashboard, and compares the SLO with the gateway's spans."""
        owner = connect(url, "velo")
        dashboard = json.loads(DASHBOARD.read_text())
        stored = owner.get(f"/grafana/api/dashboards/uid/{dashboard['uid']}")
        is_intact = stored["dashboard"]["panels"] == dashboard["panels"]
        check(is_intact, f"{url}: the dashboard has changed")

        other = connect(url, "platform")
        check(
            not other.get("/grafana/api/search"),
            f"{url}: the dashboard crossed tenants",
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

    def check_recorded_series(self, tenant: str) -> None:
        [series] = self.readers[tenant].query("ledger:series[1d]")
        times_s = [time_s for time_s, _ in series["values"]]
        gap_s = max(later - earlier for earlier, later in itertools.pairwise(times_s))
        check(
            gap_s < RULE_INTERVAL_S + 1,
            f"the recorded series of {tenant} has a gap of {gap_s:.0f} s",
        )
        check(
            time.time() - times_s[-1] < 4 * RULE_INTERVAL_S,
            f"the recording rule of {tenant} has stopped",
        )

    def finish(self) -> None:
        self.monitor.stop()
        self.monitor.check_levels()
        self.inbox.check_watchdogs()
        self.cluster.wait_until_healthy()
        self.check_configuration(self.cluster.query_url)

        for tenant, jobs in zip(
            TENANTS,
            [{"haproxy", "postgres", "redis", "rabbitmq", "node"}, set()],
            strict=True,
        ):
            self.check_recorded_series(tenant)
            scraped = {
                series["metric"]["job"]
                for series in self.readers[tenant].query("up == 1")
            }
            check(scraped == jobs, f"{tenant} has the scrape jobs {scraped}")

        for ledger in self.ledgers:
            ledger.stop()
            log(
                f"{ledger.tenant}: {ledger.client.retries} retries, and the slowest write took {ledger.client.slowest_s:.1f} s"
            )
        self.compare("the cluster", self.cluster.query_url)
        self.cluster.check_processes()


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
        help="the minimum duration of the load; a trial with 0 takes about 25",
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
