"""Runs a cluster under the load of the ledgers, and compares it and its backups with everything that was written."""

import contextlib
import itertools
import time
from collections.abc import Iterator
from pathlib import Path

from bench.rehearsal import settings
from bench.rehearsal.cluster import ALL_ROLES, Cluster, run
from bench.rehearsal.history import History
from bench.rehearsal.ledger import Backup, Ledger
from bench.rehearsal.notifications import Inbox
from bench.rehearsal.report import check, log, wait_for
from bench.rehearsal.settings import RULE_INTERVAL_S, TENANTS, connect
from bench.rehearsal.stored_config import OWNER, StoredConfig


class Deployment:
    def __init__(
        self,
        binary: Path,
        base_port: int,
        cleanup: contextlib.ExitStack,
        **more_settings: object,
    ) -> None:
        """Starts the cluster and the load, and waits for the first notification."""
        self.inbox = Inbox(("127.0.0.1", base_port + 2))
        # This alert must stay active through all restarts and the loss of a node.
        self.lasting_alert = self.inbox.expect(
            "platform", "LedgerIsWritten", "the ledger"
        )
        for tenant in TENANTS:
            settings.write_tenant_files(tenant, self.inbox.url)

        self.cluster = Cluster(binary, base_port)
        cleanup.callback(self.cluster.close)
        self.more_settings = more_settings
        self.write_settings()
        self.cluster.start()

        self.ledgers = [
            Ledger(tenant, connect(self.cluster.write_url, tenant))
            for tenant in TENANTS
        ]
        self.history = History(
            connect(self.cluster.write_url, OWNER),
            connect(self.cluster.query_url, OWNER),
        )
        # Set after the first upgrade, which also downsamples the history.
        self.stored_config: StoredConfig | None = None
        wait_for("the first notification", lambda: self.lasting_alert.alerts)

    def write_settings(self, **changes: object) -> None:
        """Changes the settings file. Each process reads it at its next start."""
        self.more_settings |= changes
        settings.write_cluster_settings(self.cluster.query_url, **self.more_settings)

    def compact(self) -> None:
        """Flushes and compacts all data, and moves the old days to the cold tier."""

        def count_moves() -> float:
            nodes = self.cluster.running("querier", ALL_ROLES)
            return sum(
                node.read_metrics()["tricord_cold_moved_days_total"] for node in nodes
            )

        moves = count_moves()
        self.history.write_late_sample()
        connect(self.cluster.query_url, "operator").send("/api/v1/admin/merge", b"")

        wait_for("data to reach the cold tier", lambda: count_moves() > moves)
        log(f"the data nodes have uploaded {count_moves() - moves:.0f} days of shards")

    def compare(self, place: str) -> None:
        url = self.cluster.query_url
        self._compare_stored_data(place, url)
        for ledger in self.ledgers:
            ledger.compare_span_metrics(place, connect(url, ledger.tenant))

    def _compare_stored_data(
        self, place: str, url: str, backup: Backup | None = None
    ) -> None:
        for ledger in self.ledgers:
            ledger.compare(place, connect(url, ledger.tenant), backup)
        if self.stored_config:
            self.history.compare(place, connect(url, OWNER))
            self.stored_config.check(place, url)

    @contextlib.contextmanager
    def restore_backup(self, binary: Path, location: str) -> Iterator[str]:
        """Takes a backup, restores it with `binary` into a separate process, compares that copy, and yields its URL.

        The copy has no downsampling rule, so it shows whether the history was stored downsampled.
        """
        start_s = time.time()
        self.cluster.admin("backup", f"--into={location}")
        backup = Backup(location, start_s, time.time())
        log(run(binary, "check", location))

        file = settings.write_restore_settings(f"restored-{location}")
        with self.cluster.restore(binary, file, location) as url:
            self._compare_stored_data(f"the restored {location}", url, backup)
            yield url

    def check_recorded_series(self, tenant: str) -> None:
        [series] = connect(self.cluster.query_url, tenant).query("ledger:series[1d]")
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
        """Stops the load, and makes the checks that cover the whole run."""
        self.inbox.check_watchdogs()
        for ledger in self.ledgers:
            self.check_recorded_series(ledger.tenant)
            ledger.stop()
            log(
                f"{ledger.tenant}: {ledger.client.retries} retries, and the slowest write took {ledger.client.slowest_s:.1f} s"
            )

        self.compare("the cluster without load")
        self.cluster.check_processes()
