"""Runs the queries of users, and checks that the cluster's background work really happens."""

import collections
from pathlib import Path

from bench.rehearsal.client import Client
from bench.rehearsal.cluster import Process
from bench.rehearsal.ledger import DAY_S, PROFILES
from bench.rehearsal.report import check, log, wait_for
from bench.soak.settings import BUCKET, RETENTION_DAYS

QUERIES = [
    (
        "/api/v1/query_range",
        {
            "query": "sum by (job) (container_memory_working_set_bytes * on (pod) group_left kube_pod_info)"
        },
    ),
    (
        "/api/v1/query_range",
        {"query": "sum by (pod) (rate(container_cpu_usage_seconds_total[30m]))"},
    ),
    (
        "/loki/api/v1/query_range",
        {
            "query": 'sum by (route) (count_over_time({namespace="shop"} | logfmt [30m]))'
        },
    ),
    ("/tempo/api/metrics/query_range", {"q": "{} | rate() by (resource.service.name)"}),
    ("/api/v1/profiles/flamegraph", {"query": PROFILES}),
    ("/api/v1/label/pod/values", {}),
    ("/api/v1/resources", {}),
    ("/api/v1/entities", {}),
]
QUERY_RANGES_S = [6 * 3600, DAY_S, RETENTION_DAYS * DAY_S]
QUERY_STEP_S = 1800

INSPECTIONS = "tricord_inspection_duration_seconds_count"
RULE_EVALUATIONS = "prometheus_rule_evaluations_total"
INSPECTION_FAILURES = "tricord_inspection_failures_total"
RULE_FAILURES = "prometheus_rule_evaluation_failures_total"
WORK_COUNTERS = {
    "flushed windows": "tricord_querier_flushed_windows_total",
    "compacted windows": "tricord_querier_merged_windows_total",
    "days moved to the cold tier": "tricord_cold_moved_days_total",
    "bytes read from the cold tier": "tricord_cold_downloaded_bytes_total",
    "expired windows": "tricord_querier_class_dropped_windows_total",
    "rule evaluations": RULE_EVALUATIONS,
    "inspections": INSPECTIONS,
    "shards backed up": "tricord_backup_shards_total",
}
FAILURE_COUNTERS = [
    "tricord_querier_maintenance_failures_total",
    "tricord_querier_damage_found_total",
    "tricord_replication_diverged_shards",
]
# Evaluations fail during faults, and if their results reach a node that has not yet followed a step of the clock.
MAX_FAILED_RULE_SHARE = 0.25
MAX_FAILED_INSPECTION_SHARE = 0.1


def run_user_query(reader: Client, step: int, now_s: int) -> None:
    """Runs one of the queries that fill the caches. The ledger does not check their results."""
    path, parameters = QUERIES[step % len(QUERIES)]
    if path.endswith("query_range"):
        parameters = parameters | {"step": QUERY_STEP_S}

    range_s = QUERY_RANGES_S[step % len(QUERY_RANGES_S)]
    reader.get(path, start=now_s - range_s, end=now_s, **parameters)


def sum_metrics(nodes: list[Process]) -> collections.Counter[str]:
    sums: collections.Counter[str] = collections.Counter()
    for node in nodes:
        sums.update(node.read_metrics())
    return sums


def check_work(
    before: collections.Counter[str], after: collections.Counter[str], min_count: float
) -> None:
    """Compares the metrics of the nodes that were never restarted, in the middle and at the end of the test."""
    for work, name in WORK_COUNTERS.items():
        count = after[name] - before[name]
        log(f"{work} in the second half: {count:,.0f}")
        check(count >= min_count, f"only {count:.0f} {work} in the second half")

    for name in FAILURE_COUNTERS:
        check(name in after and after[name] == 0, f"{name} is {after.get(name)}")

    for work, total, failed, max_share in [
        ("rule evaluations", RULE_EVALUATIONS, RULE_FAILURES, MAX_FAILED_RULE_SHARE),
        ("inspections", INSPECTIONS, INSPECTION_FAILURES, MAX_FAILED_INSPECTION_SHARE),
    ]:
        summary = f"{after[failed]:.0f} of {after[total]:.0f} {work} failed"
        log(summary)
        check(after[failed] <= max_share * after[total], summary)


def check_incidents(reader: Client, notified_alerts: int, min_count: int) -> None:
    """Checks that the outages of the application have opened incidents and caused notifications."""
    incidents = reader.get("/api/v1/incidents", limit=1000)["data"]["incidents"]
    kinds = collections.Counter(incident["cause"]["kind"] for incident in incidents)

    log(f"{notified_alerts} alerts were notified, and the incidents are {dict(kinds)}")
    check(kinds["harm"] + kinds["slo_burn"] >= min_count, "too few incidents")
    check(notified_alerts >= min_count, "too few alerts were notified")


def wait_for_bucket_cleanup(now_s: float) -> None:
    """Waits until the bucket has no object of a day that has expired."""
    cutoff_ms = (now_s - (RETENTION_DAYS + 1) * DAY_S) * 1000

    def is_clean() -> bool:
        files = Path(BUCKET).glob("*/shard-*/*_*")
        days_ms = [int(file.name.split("_")[0]) for file in files]
        return bool(days_ms) and min(days_ms) >= cutoff_ms

    wait_for("the deletion of expired objects", is_clean)
