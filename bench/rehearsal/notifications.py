"""Receives notifications, and compares them with the expected ones."""

import itertools
import json
import math
import threading
import time
from dataclasses import dataclass, field
from http.server import ThreadingHTTPServer
from pathlib import Path

from bench.lab.network import Address, spawn
from bench.rehearsal.report import check, log
from bench.rehearsal.settings import TENANTS
from bench.rehearsal.webhook import NotificationHandler

INCIDENT = "TricordIncident"
# The manual tells a heartbeat monitor to page after this time.
MAX_WATCHDOG_GAP_S = 300


@dataclass
class Alert:
    """One alert in a notification."""

    received_s: float
    tenant: str
    is_firing: bool
    labels: dict[str, str]
    annotations: dict[str, str] = field(repr=False)

    @property
    def name(self) -> str:
        return self.labels["alertname"]


@dataclass
class Expectation:
    """An alert that must fire once after `start_s`, and must be resolved once after `end_s`."""

    tenant: str
    name: str
    reason: str
    start_s: float = field(default_factory=time.time)
    end_s: float = math.inf
    # Identifies the incident, after its first notification.
    incident_id: str | None = None
    alerts: list[Alert] = field(default_factory=list)

    def accepts(self, alert: Alert) -> bool:
        if (alert.tenant, alert.name) != (self.tenant, self.name):
            return False
        if not self.alerts:
            return alert.is_firing and alert.received_s < self.end_s
        return (
            self.incident_id == alert.labels.get("incident_id")
            and not self.is_resolved()
        )

    def is_resolved(self) -> bool:
        return bool(self.alerts) and not self.alerts[-1].is_firing


class Inbox(ThreadingHTTPServer):
    def __init__(self, address: Address) -> None:
        super().__init__(address, InboxHandler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.lock = threading.Lock()
        self.keys: set[str] = set()
        self.repeats = 0
        self.heartbeats_s: dict[str, list[float]] = {tenant: [] for tenant in TENANTS}
        self.expectations: list[Expectation] = []
        spawn(self.serve_forever)

    def expect(self, tenant: str, name: str, reason: str) -> Expectation:
        self.expectations.append(Expectation(tenant, name, reason))
        return self.expectations[-1]

    def record(self, key: str, body: bytes) -> None:
        with self.lock, Path("notifications.jsonl").open("ab") as archive:
            archive.write(body.strip() + b"\n")
            # Delivery is at least once, and a repeat has the same key.
            if key in self.keys:
                self.repeats += 1
                return
            self.keys.add(key)

            notification = json.loads(body)
            # If the cause of an incident changes, one notification resolves an alert and fires its successor.
            alert = max(
                notification["alerts"], key=lambda alert: alert["status"] == "firing"
            )
            self._assign(
                Alert(
                    time.time(),
                    notification["receiver"],
                    alert["status"] == "firing",
                    alert["labels"],
                    alert["annotations"],
                )
            )

    def _assign(self, alert: Alert) -> None:
        check(
            alert.labels["tricord_tenant"] == alert.tenant,
            f"an alert crossed tenants: {alert}",
        )
        if alert.name == "Watchdog":
            check(alert.is_firing, f"the watchdog of {alert.tenant} was resolved")
            self.heartbeats_s[alert.tenant].append(alert.received_s)
            return

        log(f"notification: {alert} {alert.annotations.get('summary', '')}")
        expected = next(
            (entry for entry in self.expectations if entry.accepts(alert)), None
        )
        if not expected:
            check(False, f"unexpected notification: {alert}")
            return

        description = f"{alert.name} for {expected.reason}"
        if alert.is_firing:
            check(
                all(old.labels != alert.labels for old in expected.alerts[-1:]),
                f"{description} was notified twice",
            )
        else:
            check(
                alert.received_s > expected.end_s, f"{description} was resolved early"
            )
        expected.incident_id = alert.labels.get("incident_id")
        expected.alerts.append(alert)

    def check_watchdogs(self) -> None:
        for tenant, times_s in self.heartbeats_s.items():
            gaps_s = [
                later - earlier
                for earlier, later in itertools.pairwise([*times_s, time.time()])
            ]
            longest_s = max(gaps_s, default=math.inf)
            check(
                longest_s < MAX_WATCHDOG_GAP_S, f"the watchdog of {tenant} was silent"
            )
            log(f"{tenant}: {len(times_s)} heartbeats, at most {longest_s:.0f} s apart")
        log(
            f"{len(self.keys)} notifications, and {self.repeats} repeats with a known idempotency key"
        )


class InboxHandler(NotificationHandler):
    server: Inbox

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.record(self.headers["Idempotency-Key"], body)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
