"""Installs a kustomization in a namespace of the test cluster, and watches its pods."""

import contextlib
import json
import os
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from subprocess import PIPE

import certificates
import node
import yaml

MANIFESTS = Path(__file__).resolve().parent.parent / "kubernetes"

# Makes all pods fit on the one node. Their limits stay as they are.
ONE_NODE = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: any}
spec:
  template:
    spec:
      nodeSelector: null
      containers:
        - {name: tricord, resources: {requests: {cpu: 20m, memory: 32Mi}}}
"""


class Installation:
    """One namespace. Every wait fails once a container has failed or restarted."""

    def __init__(self, namespace: str, resource: str, components: list[str]) -> None:
        self.namespace = namespace
        self.resource = resource
        self.components = components
        self.tag = "first"
        self.settings: list[str] = []
        self.secrets: list[dict] = []
        self.problems: list[str] = []
        self.stopped_pods: set[str] = set()
        # The watcher replaces the dictionary, so other threads can iterate over it.
        self.pods: dict[str, dict] = {}

        manifest = yaml.safe_load((MANIFESTS / "namespace.yaml").read_text())
        manifest["metadata"]["name"] = namespace
        node.apply([manifest])
        threading.Thread(target=self.watch_pods, daemon=True).start()

    def kubectl(self, *arguments: str, stdin: str | None = None) -> str:
        namespace = f"--namespace={self.namespace}"
        return node.run("kubectl", namespace, *arguments, stdin=stdin)

    def render(self) -> list[dict]:
        """Returns the objects of a kustomization like those that users write."""
        folder = node.STATE / "kustomizations" / self.namespace
        folder.mkdir(parents=True, exist_ok=True)
        root = os.path.relpath(MANIFESTS, folder)
        components = [*self.components, "shared-machines"]
        settings = {"name": "tricord-cluster", "namespace": "tricord"}
        settings |= {"behavior": "merge", "literals": self.settings}
        workloads = {"kind": "StatefulSet|Deployment|Job"}
        kustomization = {
            "namespace": self.namespace,
            "resources": [f"{root}/{self.resource}"],
            "components": [f"{root}/components/{name}" for name in components],
            "images": [{"name": "tricord", "newTag": self.tag}],
            "configMapGenerator": [settings],
            "patches": [{"target": workloads, "patch": ONE_NODE}],
        }
        (folder / "kustomization.yaml").write_text(json.dumps(kustomization))
        return list(yaml.safe_load_all(node.run("kubectl", "kustomize", folder)))

    def apply(self) -> None:
        """Applies the manifests, and waits until all pods are up to date and ready."""
        objects = self.render()
        self.secrets = self.secrets or certificates.issue(objects)
        objects = [item for item in objects if "cert-manager" not in item["apiVersion"]]
        node.apply(self.secrets + objects, f"--namespace={self.namespace}")

        count = sum(item.get("spec", {}).get("replicas", 0) for item in objects)
        for item in objects:
            if item.get("spec", {}).get("updateStrategy") == {"type": "OnDelete"}:
                self.replace_if_outdated(f"{item['metadata']['name']}-0")

        def is_rolled_out() -> bool:
            pods = [pod for pod in self.pods.values() if not is_job(pod)]
            return len(pods) == count and all(map(self.is_current, pods))

        self.wait_for("all pods are up to date and ready", is_rolled_out)

    def replace_if_outdated(self, name: str) -> None:
        """Deletes a pod that Kubernetes does not update, as an operator has to."""
        if name in self.pods and not self.has_current_image(self.pods[name]):
            self.kubectl("delete", "pod", name, "--wait=false")
            self.wait_for(
                f"{name} is replaced", lambda: self.is_current(self.pods.get(name))
            )

    def has_current_image(self, pod: dict) -> bool:
        return pod["spec"]["containers"][0]["image"] == f"tricord:{self.tag}"

    def is_current(self, pod: dict | None) -> bool:
        return pod is not None and is_ready(pod) and self.has_current_image(pod)

    def stop(self) -> None:
        kinds = "statefulsets,deployments,jobs"
        self.kubectl("delete", kinds, "--all", "--wait=false")
        self.wait_for("all pods have ended", lambda: not self.pods)

    def evict(self, name: str, *, dry_run: bool = False) -> bool:
        """Returns whether the disruption budget allows the eviction."""
        path = f"/api/v1/namespaces/{self.namespace}/pods/{name}/eviction"
        path += "?dryRun=All" if dry_run else ""
        body = {"apiVersion": "policy/v1", "kind": "Eviction"}
        body["metadata"] = {"name": name}
        try:
            self.kubectl("create", f"--raw={path}", "-f", "-", stdin=json.dumps(body))
        except RuntimeError as error:
            if "disruption budget" in str(error):
                return False
            raise
        return True

    def wait_for(
        self, what: str, condition: Callable[[], object], interval_s: float = 0.2
    ) -> None:
        deadline = time.monotonic() + node.TIMEOUT_S
        while True:
            is_done = condition()
            if self.problems:
                raise RuntimeError(f"waiting until {what}: {self.problems[0]}")
            if is_done:
                return
            if time.monotonic() > deadline:
                raise TimeoutError(f"timeout while waiting until {what}")
            time.sleep(interval_s)

    def watch_pods(self) -> None:
        # Without a version, the API server waits for its cache to catch up with etcd.
        # With etcd 3.4, that times out unless a pod changes within three seconds.
        options = "watch=1&resourceVersion=0&timeoutSeconds=86400"
        path = f"/api/v1/namespaces/{self.namespace}/pods?{options}"
        command = ["kubectl", "get", f"--raw={path}"]
        watch = subprocess.Popen(command, stdout=PIPE, stderr=PIPE, text=True)
        try:
            for line in watch.stdout:
                event = json.loads(line)
                if event["type"] == "ERROR":
                    raise RuntimeError(event["object"]["message"])

                pod = event["object"]
                self.keep_logs(pod)
                # A Job may need several attempts.
                if not is_job(pod):
                    self.check_containers(pod)

                pods = self.pods | {pod["metadata"]["name"]: pod}
                if event["type"] == "DELETED":
                    del pods[pod["metadata"]["name"]]
                self.pods = pods
        finally:
            watch.kill()
            self.problems.append(f"the pod watch has ended: {watch.stderr.read()}")

    def check_containers(self, pod: dict) -> None:
        """A failed probe causes a restart, and an exceeded grace period exit code 137."""
        name = pod["metadata"]["name"]
        for container in pod["status"].get("containerStatuses", []):
            ended = container["state"].get("terminated")
            if container["restartCount"]:
                self.problems.append(f"{name} restarted: {container['lastState']}")
            # The kubelet invents an exit code if it has already removed the container.
            if not ended or ended.get("reason") == "ContainerStatusUnknown":
                continue
            if ended["exitCode"] or "deletionTimestamp" not in pod["metadata"]:
                self.problems.append(f"{name} ended: {ended}")
            else:
                self.stopped_pods.add(pod["metadata"]["uid"])

    def keep_logs(self, pod: dict) -> None:
        """Links the pod's logs, which the kubelet deletes with the pod."""
        name = f"{self.namespace}_{pod['metadata']['name']}_{pod['metadata']['uid']}"
        with contextlib.suppress(FileNotFoundError):
            for log in Path("/var/log/pods", name).glob("*/*.log"):
                with contextlib.suppress(FileExistsError):
                    os.link(log, node.LOGS / f"{name}_{log.name}")

    def describe(self) -> str:
        """Returns the pods, the warnings and the end of each log, to explain a failure."""
        warnings = ["events", "--field-selector=type=Warning"]
        parts = [self.kubectl("get", "pods"), self.kubectl("get", *warnings)]
        return "\n".join([*parts, node.log_tails(f"{self.namespace}_*")])


def is_job(pod: dict) -> bool:
    return pod["spec"]["restartPolicy"] != "Always"


def is_ready(pod: dict) -> bool:
    conditions = pod["status"].get("conditions", [])
    ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
    return ready and "deletionTimestamp" not in pod["metadata"]
