"""Runs the manifests on a real kubelet. Start it with deploy/tests/kubernetes.sh.

In each scenario, the pods must become ready by themselves, accept metrics, traces and
logs, and answer queries. The scenario's disruptions happen while a writer and a reader
continue, and must lose no acknowledged write. Finally, all pods must stop cleanly.
"""

import argparse
import json
import re
import shutil
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import node
from busy_cluster import http
from certificates import secret
from installation import Installation, is_job
from traffic import Reader, Writer

# The setting that an update changes.
VARIABLE, SETTING, VALUE = "TRICORD_PROXY_SLOW_QUERY", "slow_query", "4s"
# The time for which a client retries a request.
REQUEST_TIMEOUT_S = 30


@dataclass(frozen=True)
class Scenario:
    resource: str
    tls: bool = False
    update: bool = False
    replace_volumes: bool = False
    restore: bool = False

    @property
    def is_single(self) -> bool:
        return self.resource == "overlays/single"


SCENARIOS = {
    "base": Scenario("base", update=True),
    "single": Scenario("overlays/single", update=True),
    "zones": Scenario("overlays/zones", tls=True),
    "volumes": Scenario("base", replace_volumes=True, restore=True),
    "zones-update": Scenario("overlays/zones", tls=True, update=True),
}


class Run:
    """One scenario, in a namespace of its own."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.scenario = SCENARIOS[name]
        self.started = time.monotonic()
        self.clients: list[Writer | Reader] = []
        components = ["cert-manager"] if self.scenario.tls else []
        # The certificates name the default namespace.
        namespace = "tricord" if self.scenario.tls else name
        self.tricord = Installation(namespace, self.scenario.resource, components)
        self.installations = [self.tricord]

    def report(self, text: str) -> None:
        elapsed_s = time.monotonic() - self.started
        print(f"{self.name}: {elapsed_s:5.1f} s: {text}\n", end="", flush=True)

    def passes(self) -> bool:
        try:
            self.run()
        except Exception:  # noqa: BLE001
            error = traceback.format_exc()
            for client in self.clients:
                client.stopping.set()
            details = [installation.describe() for installation in self.installations]
            print(*details, f"{self.name} failed: {error}", sep="\n", file=sys.stderr)
            return False
        return True

    def run(self) -> None:
        self.tricord.apply()
        self.report(f"{len(self.tricord.pods)} pods are ready")
        writer, reader = self.start_clients()
        self.wait_for_rounds()
        self.report("metrics, traces and logs are accepted and found")
        self.command("backup", "--into", "/var/lib/tricord/backup")
        self.report("a command in a pod has taken a backup")

        if self.scenario.update:
            self.tricord.tag = "next"
            self.tricord.settings = [f"{VARIABLE}={VALUE}"]
            self.tricord.apply()
            self.wait_for_rounds()
            self.report("all pods are updated")
        if self.scenario.replace_volumes:
            self.replace_volumes()
            self.wait_for_rounds()

        for client in self.clients:
            client.stop()
        self.report(f"{writer.summary()}; {reader.summary()}")
        if self.scenario.update and (value := reader.setting(SETTING)) != VALUE:
            raise RuntimeError(f"{SETTING} is {value} after the update, not {VALUE}")
        reader.find_all()
        self.report(f"all {writer.rounds} acknowledged numbers are found")

        if self.scenario.tls:
            self.check_proxy_certificate()
            self.report("a proxy's certificate does not authorize commands")
        if self.scenario.restore:
            self.back_up()
            self.report("the backup component has taken a backup")
        self.tricord.stop()
        self.report(f"{len(self.tricord.stopped_pods)} pods have stopped cleanly")
        if self.scenario.restore:
            self.restore(writer)
            self.report("the restore component has restored all acknowledged numbers")

    def start_clients(self) -> tuple[Writer, Reader]:
        services = ["tricord-ingester", "tricord-proxy"]
        timeout_s = REQUEST_TIMEOUT_S
        if self.scenario.is_single:
            services = ["tricord", "tricord"]
            # Nothing responds while Kubernetes replaces the only pod.
            timeout_s *= 3
        ingester, proxy = (f"{name}.{self.tricord.namespace}" for name in services)

        secrets = {item["metadata"]["name"]: item for item in self.tricord.secrets}
        authority = None
        if self.scenario.tls:
            authority = secrets["tricord-web-tls"]["stringData"]["ca.crt"]

        common = (authority, timeout_s, self.tricord.problems.append)
        writer = Writer((ingester, 4318), *common)
        reader = Reader((proxy, 7300), *common, writer)
        self.clients = [writer, reader]
        for client in self.clients:
            client.start()
        return writer, reader

    def wait_for_rounds(self) -> None:
        goals = {client: client.rounds + 5 for client in self.clients}
        self.tricord.wait_for(
            "data is written and read",
            lambda: all(client.rounds >= goal for client, goal in goals.items()),
        )

    def command(self, *arguments: str, pod: str | None = None) -> str:
        """Runs `tricord cluster`, by default in the pod that the manual uses."""
        pod = pod or ("tricord-0" if self.scenario.is_single else "tricord-metadata-0")
        return self.tricord.kubectl("exec", pod, "--", "tricord", "cluster", *arguments)

    def check_proxy_certificate(self) -> None:
        try:
            self.command("status", pod="deployment/tricord-proxy")
        except RuntimeError as error:
            if "a certificate for role proxy is not authorized to call" in str(error):
                return
            raise
        raise RuntimeError("commands work with the certificate of a proxy")

    def replace_volumes(self) -> None:
        """Replaces the volume of each data pod, as fast as the budget allows."""
        pods = sorted(name for name in self.tricord.pods if "querier" in name)
        for pod, next_pod in zip(pods, pods[1:] + pods[:1], strict=True):
            self.replace_volume(pod, next_pod)
            self.report(f"the budget refused evictions until {pod} was rebuilt")

    def replace_volume(self, pod: str, next_pod: str) -> None:
        tricord = self.tricord
        nodes = json.loads(self.command("status", "--json"))["nodes"]
        (lost,) = (item["id"] for item in nodes if item["rpc"].startswith(f"{pod}."))

        tricord.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
        tricord.wait_for(f"{pod} is evicted", lambda: tricord.evict(pod), 1)
        if tricord.evict(next_pod, dry_run=True):
            raise RuntimeError(f"the budget allows evicting {next_pod} with {pod}")

        tricord.wait_for(
            f"the budget allows evicting {next_pod}",
            lambda: tricord.evict(next_pod, dry_run=True),
            1,
        )
        status = json.loads(self.command("status", "--json"))
        for shard in status["shards"]:
            if lost in shard["in_sync"] or len(shard["in_sync"]) < 3:
                raise RuntimeError(f"{pod} is ready before the rebuild of {shard}")

    def back_up(self) -> None:
        add_component(self.tricord, "backup", self.name)
        url = f"http://tricord-backup.{self.tricord.namespace}:7300/metrics"
        success = r"^tricord_backup_last_success_timestamp_seconds(\{.*\})? [1-9]"

        def has_succeeded() -> bool:
            try:
                return bool(re.search(success, http(url).decode(), re.MULTILINE))
            except OSError:
                return False

        self.tricord.wait_for("a backup has succeeded", has_succeeded)

    def restore(self, writer: Writer) -> None:
        """Restores into a single process, which has another number of shards."""
        target = Installation(f"{self.name}-restored", "overlays/single", [])
        self.installations.append(target)
        target.apply()
        add_component(target, "restore", self.name)
        target.wait_for(
            "the restore has succeeded",
            lambda: any(
                is_job(pod) and pod["status"]["phase"] == "Succeeded"
                for pod in target.pods.values()
            ),
        )

        address = (f"tricord.{target.namespace}", 7300)
        common = (None, REQUEST_TIMEOUT_S, target.problems.append)
        Reader(address, *common, writer).find_all()
        target.stop()


def add_component(installation: Installation, component: str, prefix: str) -> None:
    """Adds `backup` or `restore`, with its Secret for a prefix in the node's bucket."""
    variables = node.S3_VARIABLES | {"LOCATION": f"s3://{node.BUCKET}/{prefix}"}
    installation.secrets.append(secret(f"tricord-{component}", variables))
    installation.components.insert(0, component)
    installation.apply()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
    parser.add_argument("--images", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--logs", type=Path, help="a folder to copy all logs into")
    options = parser.parse_args()
    if sum(SCENARIOS[name].tls for name in options.scenarios) > 1:
        parser.error("only one scenario with TLS can run at a time")

    has_passed = False
    try:
        with node.cluster(options.images), ThreadPoolExecutor(len(SCENARIOS)) as pool:
            runs = [Run(name) for name in options.scenarios]
            has_passed = all(list(pool.map(Run.passes, runs)))
    finally:
        if not has_passed:
            print(node.log_tails("*[a-z].log"), file=sys.stderr)
        if options.logs:
            shutil.copytree(node.LOGS, options.logs, dirs_exist_ok=True)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
