"""Compares Tricord's notifications with Alertmanager's, and prints the medians as a Markdown table.

Each round starts one server at a time with an empty data directory and the same configuration. It posts the alerts
with API v2, waits until a local webhook has received every group, and then posts the same alerts again, as a ruler does.
Tricord replicates alerts durably before it responds and writes a history. Alertmanager keeps alerts only in memory.
"""

import argparse
import contextlib
import json
import os
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from bench.notifications.webhook import Webhook, serve_webhook
from bench.servers import Server, start, start_tricord
from bench.workloads.backends import Backend
from bench.workloads.report import Table, progress

GROUP_WAIT_S = 5
# Time for background work, such as Tricord's history, to finish. The CPU times include it.
SETTLE_S = 3

Measurements = dict[str, float]


@dataclass
class Product:
    """Tricord or Alertmanager."""

    name: str
    binary: str
    is_tricord: bool

    def start(self, config: Path) -> contextlib.AbstractContextManager[Server]:
        """Starts a server that keeps its data next to `config`."""
        home = config.parent
        if self.is_tricord:
            flags = ["--own-telemetry=false", f"--alertmanager-config={config}"]
            return start_tricord(self.binary, home, flags)
        command = [self.binary, f"--config.file={config}", "--cluster.listen-address="]
        command.append(f"--storage.path={home}/data")
        return start(command, "--web.listen-address", "/-/ready", home / "server.log")

    def post_alerts(self, server: Server, bodies: list[bytes]) -> None:
        prefix = "/alertmanager" if self.is_tricord else ""
        for body in bodies:
            server.post(f"{prefix}/api/v2/alerts", body)


def make_config(webhook_url: str) -> str:
    route = {"receiver": "webhook", "group_by": ["service"]}
    receiver = {"name": "webhook", "webhook_configs": [{"url": webhook_url}]}
    config = {
        "global": {"resolve_timeout": "1h"},
        "route": route | {"group_wait": f"{GROUP_WAIT_S}s"},
        "receivers": [receiver],
    }
    return json.dumps(config)


def make_bodies(alerts: int, groups: int, batch_size: int) -> list[bytes]:
    """Returns the requests. The alerts of a group are consecutive, so that they arrive within `group_wait`."""

    def make_alert(number: int) -> dict[str, object]:
        service, instance = f"service-{number * groups // alerts}", f"host-{number}"
        return {
            "labels": {
                "alertname": "HighErrorRate",
                "service": service,
                "instance": instance,
                "severity": "warning",
            },
            "annotations": {"summary": f"{service} on {instance} fails 5% of requests"},
            "generatorURL": "http://example.com/graph?g0.expr=error_ratio+%3E+0.05",
        }

    all_alerts = [make_alert(number) for number in range(alerts)]
    starts = range(0, alerts, batch_size)
    return [json.dumps(all_alerts[i : i + batch_size]).encode() for i in starts]


def measure(
    product: Product,
    server: Server,
    webhook: Webhook,
    bodies: list[bytes],
    alerts: int,
) -> Measurements:
    time.sleep(SETTLE_S)
    idle_mib, cpu_start_s = server.rss_mib(), server.cpu_s()
    started_s = time.monotonic()
    product.post_alerts(server, bodies)
    accept_s = time.monotonic() - started_s
    delivery_s = webhook.wait_for_alerts(alerts) - started_s - GROUP_WAIT_S
    time.sleep(SETTLE_S)
    loaded_mib, cpu_delivered_s = server.rss_mib(), server.cpu_s()
    product.post_alerts(server, bodies)
    time.sleep(SETTLE_S)
    cpu_resent_s = server.cpu_s()
    time.sleep(SETTLE_S)
    idle_cpu_s = server.cpu_s() - cpu_resent_s
    return {
        "Time to accept the alerts, s": accept_s,
        "Time to deliver all groups, minus `group_wait`, s": delivery_s,
        "CPU time to accept and deliver, s": cpu_delivered_s - cpu_start_s,
        "CPU time to accept the same alerts again, s": cpu_resent_s - cpu_delivered_s,
        "Idle CPU use with the alerts, % of a core": idle_cpu_s / SETTLE_S * 100,
        "Resident memory before, MiB": idle_mib,
        "Resident memory after delivery, MiB": loaded_mib,
        "Growth of resident memory, MiB": loaded_mib - idle_mib,
    }


def run_round(product: Product, args: argparse.Namespace) -> Measurements:
    bodies = make_bodies(args.alerts, args.groups, args.batch_size)
    with tempfile.TemporaryDirectory(dir=args.dir) as home, serve_webhook() as webhook:
        config = Path(home) / "alertmanager.yaml"
        config.write_text(make_config(webhook.url))
        with product.start(config) as server:
            return measure(product, server, webhook, bodies, args.alerts)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--tricord", required=True, type=os.path.abspath, metavar="BINARY")
    add("--alertmanager", default="prometheus-alertmanager", metavar="BINARY")
    add("--alerts", type=int, default=10_000)
    add("--groups", type=int, default=1_000)
    add("--batch-size", type=int, default=256, help="alerts per request")
    add("--rounds", type=int, default=3)
    add("--dir", help="parent of the temporary data directories")
    args = parser.parse_args()
    if min(args.groups, args.batch_size, args.rounds) < 1 or args.groups > args.alerts:
        parser.error("counts must be positive, and --groups at most --alerts")
    products = [
        Product("Tricord", args.tricord, is_tricord=True),
        Product("Alertmanager", args.alertmanager, is_tricord=False),
    ]
    results: list[list[Measurements]] = [[] for _ in products]
    for number in range(1, args.rounds + 1):
        for product, rounds in zip(products, results):
            progress(f"round {number} of {args.rounds}: {product.name}")
            rounds.append(run_round(product, args))
    title = f"{args.alerts:,} alerts in {args.groups:,} groups"
    table = Table(title, [Backend(**vars(product)) for product in products])
    table.add_medians(results)
    print(table.render(), end="")


if __name__ == "__main__":
    main()
