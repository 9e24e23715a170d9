"""Checks that the previous release refuses upgraded data, and leaves it unchanged."""

import hashlib
import subprocess
from pathlib import Path

from bench.rehearsal.cluster import Cluster
from bench.rehearsal.report import check, log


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
