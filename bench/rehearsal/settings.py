"""Writes the configuration files. JSON is valid YAML, so they need no YAML library."""

import hashlib
import json
import secrets
from pathlib import Path

from bench.rehearsal.client import Client

# The first tenant has the application and the scrape targets. Both have a ledger.
TENANTS = ["velo", "platform"]
TOKENS = {name: secrets.token_hex(32) for name in [*TENANTS, "operator"]}
# The web UI's user is `operator`, and this is the hash of its password `rehearsal`.
PASSWORD_HASH = "$2b$05$AGKfbfRMwbVY.sUr7WIk.eQRZrFgo6y18Vg/s./8PHHqWv5gTyWsi"
# Unlike a setting, an unknown variable does not keep an older release from starting.
RPC_VARIABLES = {"TRICORD_RPC_SECRET_FILE": "rpc.secret"}
RPC_SECRET = secrets.token_hex(32)
RULE_INTERVAL_S = 15

GATEWAY_CALLS = 'sum by (service) (rate(traces_spanmetrics_calls_total{service="gateway", span_kind="SPAN_KIND_SERVER"%s}[1m]))'
GATEWAY_ERRORS = GATEWAY_CALLS % ', status_code="STATUS_CODE_ERROR"'
COMMON_RULES = [
    {"alert": "Watchdog", "expr": "vector(1)"},
    {"record": "ledger:series", "expr": "count(ledger_serial)"},
    {"alert": "TargetDown", "expr": "up == 0", "for": "1m"},
]
RULES = {
    "velo": [
        {
            "alert": "RequestsFailing",
            "expr": f"{GATEWAY_ERRORS} / {GATEWAY_CALLS % ''} > 0.05",
            "for": "1m",
        },
        {"alert": "RedisDown", "expr": "redis_up == 0", "for": "30s"},
    ],
    "platform": [
        {
            "alert": "LedgerIsWritten",
            "expr": 'sum(count_over_time({service_name="ledger"} |= "platform" [2m])) > 0',
        }
    ],
}


def connect(url: str, name: str) -> Client:
    return Client(url, TOKENS[name])


def write(name: str, content: object) -> str:
    Path(name).write_text(json.dumps(content, indent=2))
    return name


def write_storage_settings(name: str, **more: object) -> str:
    """Writes the settings that a restored copy needs, with cold storage of its own."""
    rights = ["read", "write", "admin"]
    tokens = {
        owner: {
            "sha256": [hashlib.sha256(token.encode()).hexdigest()],
            "tenants": [owner if owner in TENANTS else "*"],
            "rights": rights,
        }
        for owner, token in TOKENS.items()
    }
    users = {"operator": {"tenants": ["*"], "rights": rights}}
    Path(RPC_VARIABLES["TRICORD_RPC_SECRET_FILE"]).write_text(RPC_SECRET)

    settings = {
        "web_config": write(
            "web.yaml", {"basic_auth_users": {"operator": PASSWORD_HASH}}
        ),
        "access": write("access.yaml", {"users": users, "tokens": tokens}),
        "shards": 8,
        "retention": "30d",
        "memory_limit": "1GiB",
        "cold_storage": str(Path(f"{name}-cold").resolve()),
        "cold_after": "1d",
    }
    return write(f"{name}.yaml", settings | more)


def write_tenant_files(tenant: str, webhook_url: str) -> None:
    group = {
        "name": tenant,
        "interval": f"{RULE_INTERVAL_S}s",
        "rules": COMMON_RULES + RULES[tenant],
    }
    write(f"{tenant}-rules.yaml", {"groups": [group]})

    route = {
        "receiver": tenant,
        "group_by": ["alertname", "incident_id"],
        "group_wait": "5s",
        "group_interval": "15s",
        "routes": [{"matchers": ['alertname="Watchdog"'], "repeat_interval": "1m"}],
    }
    receiver = {"name": tenant, "webhook_configs": [{"url": webhook_url}]}
    write(f"{tenant}-alertmanager.yaml", {"route": route, "receivers": [receiver]})


def write_cluster_settings(external_url: str, **more: object) -> str:
    return write_storage_settings(
        "cluster",
        external_url=external_url,
        rule_files=list_tenant_files("rules"),
        alertmanager_config=list_tenant_files("alertmanager"),
        **more,
    )


def list_tenant_files(kind: str) -> list[str]:
    return [f"{tenant}@{tenant}-{kind}.yaml" for tenant in TENANTS]


def write_restore_settings(name: str) -> str:
    """Writes the settings of a restored copy, which serves silences but sends no notifications."""
    routes = {"route": {"receiver": "nobody"}, "receivers": [{"name": "nobody"}]}
    routes_file = write("restored-alertmanager.yaml", routes)
    return write_storage_settings(
        name, alertmanager_config=[f"{TENANTS[0]}@{routes_file}"]
    )
