"""Creates a token, a dashboard, a silence and a rule group, and checks that they keep working."""

import json
import time
from pathlib import Path

from bench.rehearsal.client import Client
from bench.rehearsal.cluster import Cluster, run
from bench.rehearsal.report import check, wait_for
from bench.rehearsal.settings import TENANTS, connect

OWNER, OTHER_TENANT = TENANTS
DASHBOARD = (
    Path(__file__).resolve().parents[2] / "deploy/monitoring/dashboards/cluster.json"
)
MATCHER = {"name": "alertname", "value": "Planned", "isRegex": False, "isEqual": True}
SILENCE = {
    "matchers": [MATCHER],
    "startsAt": "2020-01-01T00:00:00Z",
    "endsAt": "2100-01-01T00:00:00Z",
    "createdBy": "operator",
    "comment": "rehearsal",
}
RULE_GROUP = {
    "name": "stored",
    "interval": "5s",
    "rules": [{"record": "stored:time", "expr": "vector(time())"}],
}


class StoredConfig:
    def __init__(self, cluster: Cluster) -> None:
        """Creates the objects."""
        flags = [f"--tenants={OWNER}", "--rights=read", cluster.metadata]
        self.token = run(cluster.binary, "tenant", "token", "reader", *flags).strip()

        def post(path: str, content: object) -> bytes:
            owner = connect(cluster.query_url, OWNER)
            return owner.send(path, json.dumps(content).encode())

        self.dashboard = json.loads(DASHBOARD.read_text())
        post(
            "/grafana/api/dashboards/db",
            {"dashboard": self.dashboard, "overwrite": True},
        )
        post("/prometheus/config/v1/rules/rehearsal", RULE_GROUP)
        silence = json.loads(post("/alertmanager/api/v2/silences", SILENCE))
        self.silence_id = silence["silenceID"]

    def check(self, place: str, url: str) -> None:
        started_s = time.time()
        reader = Client(url, self.token)

        stored = reader.get(f"/grafana/api/dashboards/uid/{self.dashboard['uid']}")
        is_intact = stored["dashboard"]["panels"] == self.dashboard["panels"]
        check(is_intact, f"{place}: the dashboard has changed")
        check(
            not connect(url, OTHER_TENANT).get("/grafana/api/search"),
            f"{place}: the dashboard crossed tenants",
        )

        silence = reader.get(f"/alertmanager/api/v2/silence/{self.silence_id}")
        check(
            silence["status"]["state"] == "active" and silence["matchers"] == [MATCHER],
            f"{place}: the silence is {silence}",
        )

        wait_for(
            f"an evaluation of the stored rule group in {place}",
            lambda: reader.query(f"stored:time > {started_s}"),
        )
