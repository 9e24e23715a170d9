#!/usr/bin/env python3
"""Runs the queries of all dashboards and alerts on a busy, healthy cluster: on what it stores about itself, and on what
Prometheus scrapes from it. Every panel must show something, and no alert may fire. Every alert must have
its entry in the runbook."""

import contextlib
import json
import math
import os
import pathlib
import re
import shutil
import signal
import sys
import tempfile
import urllib.parse

from busy_cluster import TOKEN, Load, cluster, free_ports, http, running, until

ROOT = pathlib.Path(__file__).resolve().parents[2]
MONITORING = ROOT / "deploy/monitoring"
RUNBOOK = "docs/reference/runbook.md"

# Panels that show nothing in a healthy cluster, and why.
MAY_BE_EMPTY = {
    "Writing: Shard write retries": "a kind of failure is counted once it has happened",
    "Writing: Failed shard writes": "a kind of failure is counted once it has happened",
    "Replication: Metadata proposals": "there are none while nothing changes",
    "Tenants: Rate-limited requests": "no tenant has a limit",
    "Tenants: Traces by rule": "rules judge traces that are a day old",
}
# Alerts for a cluster that has lost a process of a role.
AWAY = {
    "querier": ["TricordDataNodeAway", "TricordNodeOutOfService", "TricordShardsShortOfCopies"],
    "metadata": ["TricordMetadataMemberAway"],
}
# Metrics that dashboards and alerts ask for, and no process of this cluster shows.
NOT_SHOWN = {
    "tricord_backup_interval_seconds": "a process that takes backups shows it",
    "tricord_backup_last_success_timestamp_seconds": "a process that takes backups shows it",
    "tricord_cold_failures_total": "only a data node with --cold-storage exposes it",
    "tricord_cold_missing_objects": "only a data node with --cold-storage exposes it",
    "tricord_cold_requests_total": "only a data node with --cold-storage exposes it",
    "tricord_ingester_dropped_messages_total": "no agent listener is enabled",
    "tricord_ingester_kafka_errors_total": "only an ingester with --kafka-brokers exposes it",
    "tricord_ingester_kafka_lag_messages": "only an ingester with --kafka-brokers exposes it",
    "tricord_ingester_kafka_messages_total": "only an ingester with --kafka-brokers exposes it",
    "tricord_ingester_shard_failures_total": "no write was given up",
    "tricord_metadata_node_out_of_service": "it has series only while a data node is dead or demoted",
    "tricord_notifications_commit_failures_total": "only a proxy with --alertmanager-config exposes it",
    "tricord_notifications_events_total": "only a proxy with --alertmanager-config exposes it",
    "tricord_notifications_lease_held": "only a proxy with --alertmanager-config exposes it",
    "tricord_notifications_oldest_delivery_age_seconds": "only a proxy with --alertmanager-config exposes it",
    "tricord_notifications_outbox_deliveries": "only a proxy with --alertmanager-config exposes it",
    "tricord_notifications_rejected_alerts_total": "only a proxy with --alertmanager-config exposes it",
    "tricord_notifications_schedule_gap_seconds": "only a proxy with --alertmanager-config exposes it",
    "tricord_operator_objects": "only a process with --operator-enabled exposes it",
    "tricord_operator_watch_errors": "only a process with --operator-enabled exposes it",
    "tricord_proxy_federation_requests_total": "only a proxy with --federation exposes it",
    "tricord_querier_sampled_traces_total": "rules judge traces that are a day old",
    "tricord_scrape_dropped_samples_total": "only a process with --scrape-config exposes it",
}


def queries_of_panels():
    """Each query with the name of its panel."""
    for file in sorted(MONITORING.glob("dashboards/*.json")):
        board = json.loads(file.read_text())
        title = board["title"].removeprefix("Tricord / ")
        for panel in board["panels"]:
            for target in panel["targets"]:
                query = target["expr"].replace("$__rate_interval", "15s").replace("$instance", ".*")
                assert "$" not in query, f"{title}: {panel['title']}: this test does not know all variables of {query}"
                yield f"{title}: {panel['title']}", query


class Source:
    """An address that answers PromQL."""

    def __init__(self, name, url, **headers):
        self.name, self.url, self.headers = name, url, headers

    def get(self, path, **parameters):
        answer = http(f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", **self.headers)
        return json.loads(answer)["data"]

    def values(self, query):
        """What a query finds now, but for what is not a number."""
        samples = self.get("query", query=query)["result"]
        return [sample for sample in samples if not math.isnan(float(sample["value"][1]))]


def scrape_config(folder, rows):
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(MONITORING / "alerts.yaml")],
        "scrape_configs": [{
            "job_name": "all",
            "authorization": {"credentials": TOKEN},
            "static_configs": [{"targets": [row["http"] for row in rows]}],
        }],
    }
    path = pathlib.Path(folder, "prometheus.yaml")
    path.write_text(json.dumps(config))
    return path


def evaluated(prometheus):
    """All alerts of Prometheus, once it has looked at each."""
    alerts = [rule for group in prometheus.get("rules", type="alert")["groups"] for rule in group["rules"]]
    return all(alert["health"] != "unknown" for alert in alerts) and alerts


def check_panels(sources, load):
    waiting = {(source, name, query) for source in sources for name, query in queries_of_panels()}
    count = len(waiting)
    assert count, "there are no dashboards"

    def all_show_something():
        if load.error:
            raise SystemExit(f"the cluster does not work: {load.error}")
        for source, name, query in list(waiting):
            if source.values(query) or name in MAY_BE_EMPTY:
                waiting.discard((source, name, query))
        return not waiting

    try:
        until("all panels have data", 45, all_show_something)
    except TimeoutError as error:
        rows = sorted(f"{source.name}: {name}: {query}" for source, name, query in waiting)
        sys.exit("\n".join([str(error), "these panels show nothing:", *rows]))
    print(f"dashboards: {count} queries show something")


def reports_full_disk(alert, firing, folder):
    """Returns whether an alert correctly reports that the disk of the machine that runs this test is nearly full."""
    disk = shutil.disk_usage(folder)
    values = [float(sample["value"][1]) for sample in firing]
    is_accurate = all(value < 0.1 and math.isclose(value, disk.free / disk.total, abs_tol=0.005) for value in values)
    return alert["name"] == "TricordDiskNearlyFull" and is_accurate


def check_healthy(sources, alerts, folder):
    for source in sources:
        for alert in alerts:
            firing = source.values(alert["query"])
            if firing and not reports_full_disk(alert, firing, folder):
                sys.exit(f"{source.name}: {alert['name']} would fire in a healthy cluster: {firing}")
    for alert in alerts:
        if alert["health"] != "ok":
            sys.exit(f"{alert['name']}: {alert['health']} {alert.get('lastError')}")
    print(f"alerts: none of {len(alerts)} fires without cause")


def check_trouble(sources, alerts, rows):
    """A data node or a member that does not answer is noticed, on both ways."""
    queries = {alert["name"]: alert["query"] for alert in alerts}
    for role, names in AWAY.items():
        process = next(row["pid"] for row in rows if row["role"] == role)
        os.kill(process, signal.SIGSTOP)
        try:
            for name in names:
                for source in sources:
                    until(f"{source.name}: {name}", 30, lambda: source.values(queries[name]))
        finally:
            os.kill(process, signal.SIGCONT)
    print("alerts: a lost data node and a lost metadata member are noticed")


def check_names(rows, alerts):
    """A metric that nobody shows makes an alert that never fires."""
    shown = "".join(http(f"http://{row['http']}/metrics").decode() for row in rows)
    shown = set(re.findall(r"^# TYPE (\w+)", shown, re.MULTILINE))
    asked = [query for _, query in queries_of_panels()] + [alert["query"] for alert in alerts]
    asked = set(re.findall(r"\b(?:tricord|process)_\w+\b(?!\()", " ".join(asked)))
    known = {name for name in asked if {name, re.sub("_(total|info|bucket|sum|count)$", "", name)} & shown}
    if unknown := asked - known - NOT_SHOWN.keys():
        sys.exit(f"no process shows {', '.join(sorted(unknown))}")


def check_runbook(alerts):
    current = (ROOT / RUNBOOK).read_text().partition("## Removed alerts")[0]
    entries = re.findall(r"^### (Tricord\w+)$", current, re.MULTILINE)
    names = [alert["name"] for alert in alerts]
    if sorted(entries) != sorted(names):
        sys.exit(f"{RUNBOOK} and the alerts differ: {sorted(set(entries) ^ set(names)) or 'an entry is there twice'}")
    for alert in alerts:
        link = alert["annotations"]["runbook_url"]
        if not link.endswith(f"{RUNBOOK}#{alert['name'].lower()}"):
            sys.exit(f"{alert['name']} has another runbook_url: {link}")


def main():
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="tricord-monitoring-"))
        port = free_ports(90)
        rows = stack.enter_context(cluster(folder, port))
        proxy = next(row["http"] for row in rows if row["role"] == "proxy")
        own = Source("own metrics", f"http://{proxy}", **{"X-Scope-OrgID": "tricord"})
        scraped = Source("Prometheus", f"http://127.0.0.1:{port + 80}")
        command = ["prometheus", f"--config.file={scrape_config(folder, rows)}",
                   f"--storage.tsdb.path={folder}/prometheus", f"--web.listen-address=127.0.0.1:{port + 80}"]
        stack.enter_context(running(command, f"{folder}/prometheus.log"))

        with Load(rows) as load:
            check_panels([own, scraped], load)
            alerts = until("Prometheus has evaluated all alerts", 30, lambda: evaluated(scraped))
            check_healthy([own, scraped], alerts, folder)
        check_trouble([own, scraped], alerts, rows)
        check_names(rows, alerts)
        check_runbook(alerts)


if __name__ == "__main__":
    main()
