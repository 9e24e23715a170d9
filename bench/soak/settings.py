"""Writes the configuration. Timers on the monotonic clock are shortened, and size limits are scaled down to the small load."""

import json

from bench.rehearsal.settings import TENANTS, write, write_storage_settings
from bench.soak.workload import GATEWAY

TENANT = TENANTS[0]
RETENTION_DAYS = 7
# Retention deletes whole days, after the grace period of a clock jump.
MAX_STORED_DAYS = RETENTION_DAYS + 1
BUCKET = "cluster-cold"
BACKUPS = "backups"
RETENTION_GRACE_S = 5
COLD_DELETE_DELAY_S = 8

SLO_PATH = "/api/v1/slos/gateway"
SLO = json.dumps({"service": GATEWAY, "objective": 99, "period": "3d"}).encode()

RULES = [
    {
        "record": "pod:memory_bytes:max",
        "expr": "max by (pod) (max_over_time(container_memory_working_set_bytes[2h]))",
    },
    {
        "record": "service:calls:rate",
        "expr": "sum by (service) (rate(traces_spanmetrics_calls_total[2h]))",
    },
    {
        "alert": "PodLogsErrors",
        "expr": 'sum by (service_name, pod) (count_over_time({namespace="shop"} |= "level=error" [30m])) > 0',
    },
]


def write_cluster_settings(inspection_interval_s: float, webhook_url: str) -> None:
    group = {"name": "shop", "interval": "1s", "rules": RULES}
    rule_file = write("rules.yaml", {"groups": [group]})

    route = {"receiver": "webhook", "group_by": ["..."], "group_wait": "1s"}
    receiver = {"name": "webhook", "webhook_configs": [{"url": webhook_url}]}
    routes_file = write("alertmanager.yaml", {"route": route, "receivers": [receiver]})

    write_storage_settings(
        "cluster",
        retention=f"{RETENTION_DAYS}d",
        cold_after="2d",
        # The test could not tell the inspections of Tricord's own tenant from those of the workload.
        own_telemetry=False,
        rule_files=[f"{TENANT}@{rule_file}"],
        alertmanager_config=[f"{TENANT}@{routes_file}"],
        rules={
            "inspection_interval": f"{inspection_interval_s * 1000:.0f}ms",
            "incident_notifications": "warning",
        },
        proxy={"result_cache_bytes": "1MiB", "max_snapshots": 8},
        querier={
            "retention_grace": f"{RETENTION_GRACE_S}s",
            "cold_delete_delay": f"{COLD_DELETE_DELAY_S}s",
            "checksum_interval": "1m",
            "span_metrics": {"interval": "3s"},
            "block_cache_bytes": "8MiB",
            "read_cache_bytes": "8MiB",
            "log_segment_bytes": "1MiB",
        },
    )


def write_restore_settings() -> str:
    return write_storage_settings("restored", retention="0", own_telemetry=False)
