"""Takes a cluster under load from the previous release to this one, back, and forward again, and then finalizes the upgrade.

The release rehearsal includes this sequence. Alone, it needs only Python's standard library, and takes a few minutes.
"""

import argparse
import contextlib
import hashlib
import re
import subprocess
import time
from pathlib import Path

from bench.rehearsal import history
from bench.rehearsal.cluster import ROLES, Cluster, install, run
from bench.rehearsal.deployment import Deployment
from bench.rehearsal.report import check, log, run_in_directory, wait_for
from bench.rehearsal.settings import TENANTS, connect
from bench.rehearsal.stored_config import OWNER, StoredConfig

# The cluster's format level, and the formats of its data nodes' directories.
Formats = tuple[int, set[int]]
OLD_FORMATS: Formats = (7, {9})
NEW_FORMATS: Formats = (8, {10})
FORMAT_LINE = re.compile(r"^format=(\d+)$", re.MULTILINE)

STATEFUL_ROLES = ["metadata", "querier"]
# Processes of 0.3.0 do not send the RPC secret.
SECRET_OPTIONAL = "TRICORD_RPC_SECRET_OPTIONAL"
# The load must cause these series, which come from WAL entries that only the new release writes: the marker of spans for a cold day, and the
# end of a period with callees.
NEW_SERIES = [
    "traces_spanmetrics_cold_writes_total",
    'traces_service_graph_request_total{client="ledger-job", connection_type=""}',
]


class Rollback:
    def __init__(
        self, deployment: Deployment, new: Path, mixed_versions_s: float
    ) -> None:
        """`deployment` runs the old release. Each change of a role's release is followed by a pause of `mixed_versions_s`."""
        self.deployment = deployment
        self.cluster = deployment.cluster
        self.old = self.cluster.binary
        self.new = new
        self.mixed_versions_s = mixed_versions_s

    def run(self) -> None:
        self.check_stage("the old cluster")
        self.check_files()

        # With this rule, the new release is the first to downsample the history.
        self.deployment.write_settings(downsampling=[history.RULE])
        self.upgrade()
        self.cluster.admin("confirm-expiry")
        self.deployment.stored_config = StoredConfig(self.cluster)
        self.check_stage("the upgraded cluster")
        with self.deployment.restore_backup(self.old, "unfinalized-backup"):
            pass

        rollback_s = time.time()
        self.go_back()
        self.check_stage("the cluster after the rollback")

        self.upgrade()
        self.check_stage("the cluster after the second upgrade")

        self.finalize()
        self.check_stage("the finalized cluster", NEW_FORMATS)
        self.check_new_data(rollback_s)

    def check_files(self) -> None:
        run(self.new, "rules", "check", *(f"{tenant}-rules.yaml" for tenant in TENANTS))
        run(self.new, "config", "--config=cluster.yaml")
        run(self.new, "check-web-config", "web.yaml", "--access=access.yaml")

    def upgrade(self) -> None:
        for process in self.cluster.processes:
            process.variables[SECRET_OPTIONAL] = "true"

        self.cluster.binary = self.new
        for role in ROLES:
            self.change_release(role)
            if role == "metadata":
                self.check_finalization_is_refused()

        for process in self.cluster.processes:
            del process.variables[SECRET_OPTIONAL]
        for role in ROLES:
            self.cluster.restart(role)

    def go_back(self) -> None:
        for process in self.cluster.processes:
            process.variables[SECRET_OPTIONAL] = "true"
        for role in ROLES:
            self.cluster.restart(role)

        self.cluster.binary = self.old
        for role in reversed(ROLES):
            # A killed process does not flush, so the old release replays the WAL of the new one.
            self.change_release(role, crash_first=role in STATEFUL_ROLES)

    def change_release(self, role: str, crash_first: bool = False) -> None:
        self.cluster.restart(role, crash_first)
        log(f"the role {role} runs the {self.cluster.binary.parent.name} release")
        time.sleep(self.mixed_versions_s)

    def check_finalization_is_refused(self) -> None:
        try:
            self.cluster.admin("finalize")
        except RuntimeError as refusal:
            log(str(refusal))
        else:
            check(False, "the upgrade was finalized while the data nodes were old")

    def finalize(self) -> None:
        self.cluster.admin("finalize")
        wait_for("the new formats", lambda: self.read_formats() == NEW_FORMATS)

        for role in STATEFUL_ROLES:
            check_downgrade_is_refused(self.cluster, self.old, role)

    def read_formats(self) -> Formats:
        files = [
            Path(node.name, "store/FORMAT") for node in self.cluster.running("querier")
        ]
        formats = {int(FORMAT_LINE.findall(file.read_text())[0]) for file in files}
        return self.cluster.status()["format_level"], formats

    def check_stage(self, place: str, expected: Formats = OLD_FORMATS) -> None:
        """Makes the running release rewrite the data, and compares the result."""
        self.cluster.wait_until_healthy()
        # Until the compaction, this release reads the files of the other one.
        for ledger in self.deployment.ledgers:
            reader = connect(self.cluster.query_url, ledger.tenant)
            ledger.compare(f"{place} before its compaction", reader)

        self.deployment.compact()
        self.deployment.compare(place)

        formats = self.read_formats()
        check(formats == expected, f"{place} has the formats {formats}, not {expected}")

    def check_new_data(self, rollback_s: float) -> None:
        """Checks that the load caused the data that only the new release writes, and that the old release preserved it."""
        reader = connect(self.cluster.query_url, OWNER)
        self.deployment.history.compare(
            "the finalized cluster", reader, history.NEW_QUERIES
        )

        for selector in NEW_SERIES:
            query = f"last_over_time({selector}[1d]) > 0"
            check(
                reader.query(query, time=rollback_s),
                f"{selector} was not counted before the rollback",
            )


def hash_files(directory: str) -> set[tuple[str, str]]:
    """Hashes the files that have content, except for locks, which hold a process ID."""
    return {
        (str(file), hashlib.sha256(file.read_bytes()).hexdigest())
        for file in Path(directory).rglob("*")
        if file.is_file() and file.stat().st_size and file.name != "LOCK"
    }


def check_downgrade_is_refused(cluster: Cluster, old: Path, role: str) -> None:
    process = cluster.running(role)[-1]
    process.terminate()
    before = hash_files(process.name)

    try:
        result = subprocess.run(
            process.command(old),
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )
        log(f"the old {role} exited with {result.returncode}: {result.stderr}")
        check(
            result.returncode > 0 and "format" in result.stderr,
            f"the old {role} did not report a newer format",
        )
    except subprocess.TimeoutExpired as running:
        check(False, f"the old {role} runs on upgraded data: {running.stderr!r:.2000}")

    after = hash_files(process.name)
    changed = {name for name, _ in before ^ after}
    if role == "metadata":
        # A member reads its format from RocksDB, which reorganizes its files when it opens. Any write would be in its WAL.
        changed = {name for name, _ in after - before if name.endswith(".log")}
    check(not changed, f"the old {role} changed upgraded data: {sorted(changed)}")

    process.start(cluster.binary)
    process.wait_until_ready()
    cluster.wait_until_healthy()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "old", type=Path, help="the binary or tarball of the previous release"
    )
    parser.add_argument("new", type=Path, help="the binary or tarball of this release")
    parser.add_argument(
        "--base-port", type=int, default=24300, help="the first of 150 ports"
    )
    parser.add_argument(
        "--keep", action="store_true", help="keep the files of a successful run"
    )
    options = parser.parse_args()

    old_source = options.old.resolve()
    new_source = options.new.resolve()
    with (
        run_in_directory("rollback", options.keep) as directory,
        contextlib.ExitStack() as cleanup,
    ):
        old = install(old_source, directory / "old")
        new = install(new_source, directory / "new")

        querier = {"span_metrics": {"interval": "3s"}}
        deployment = Deployment(old, options.base_port, cleanup, querier=querier)
        Rollback(deployment, new, mixed_versions_s=3).run()
        deployment.finish()


if __name__ == "__main__":
    main()
