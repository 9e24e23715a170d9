#!/usr/bin/env python3
"""Applies the manifests to a real API server: over those of the last release, again with another image and setting, and each
overlay, each component and the chart in a namespace of its own. Then every pod must be one that the namespace's security rules
let in. Needs kubectl, helm, etcd, kube-apiserver and openssl on the PATH."""

import json
import os
import pathlib
import subprocess
import tempfile

import yaml
from control_plane import control_plane

HERE = pathlib.Path(__file__).resolve().parent
KUBERNETES = HERE.parent / "kubernetes"
# What the components add beside Kubernetes' own kinds. Nobody checks their fields here.
CUSTOM = {
    "cert-manager.io/v1": ["Issuer", "Certificate"],
    "monitoring.coreos.com/v1": ["ServiceMonitor", "PodMonitor", "PrometheusRule"],
}

RESTRICTED = {"pod-security.kubernetes.io/enforce": "restricted"}


def main():
    with tempfile.TemporaryDirectory() as folder, control_plane(pathlib.Path(folder)) as config:
        test = Test(pathlib.Path(folder).resolve(), config)
        test.define_custom_kinds()
        test.apply("the namespace", "-f", KUBERNETES / "namespace.yaml")
        test.apply("the last release", "-f", HERE / "released.yaml")
        test.apply("the base over it", "-k", KUBERNETES / "base")
        test.apply("the base with another image and setting", "-k", test.kustomization(
            "changed",
            resources=["base"],
            images=[{"name": "tricord", "newTag": "next"}],
            configMapGenerator=[{"name": "tricord-cluster", "behavior": "merge", "literals": ["TRICORD_RETENTION=90d"]}],
        ))  # fmt: skip
        test.check_uninstall_keeps_namespace()
        overlays = sorted(f"overlays/{path.name}" for path in (KUBERNETES / "overlays").iterdir())
        components = sorted(f"components/{path.name}" for path in (KUBERNETES / "components").iterdir())
        overlays.remove("overlays/cluster-monitoring")
        components.remove("components/prometheus-operator")
        test.apply("the agents' namespace", "-f", KUBERNETES / "agents" / "namespace.yaml")
        test.apply("cluster monitoring over the base", "-k", KUBERNETES / "overlays" / "cluster-monitoring")
        test.check_agent_permissions("tricord-agents")
        for overlay in overlays:
            test.apply_apart(overlay, resources=[overlay])
        for component in components:
            test.apply_apart(f"base with {component}", resources=["base"], components=[component])
        # cluster-monitoring includes scraping, and prometheus-operator extends it.
        components = [*(name for name in components if name != "components/scraping"), "components/prometheus-operator"]
        test.apply_apart("zones with all components", resources=["overlays/zones"], components=components)
        test.check_permissions("zones-with-all-components", "tricord-scraping", ("yes", "watch", "podmonitors", "--all-namespaces"))
        secured = ["components/backup", "components/restore", "components/cert-manager"]
        test.apply_apart("single with backups", resources=["overlays/single"], components=secured)
        test.apply_apart("single with monitoring", resources=["overlays/single"], components=["components/cluster-monitoring"])
        test.apply_apart("single with scraping", resources=["overlays/single"], components=["components/scraping"])
        test.check_scraping_permissions("single-with-scraping", "tricord-scraping")
        test.apply_chart()
        test.check_scraping_permissions("chart", "observed")
        test.check_permissions("chart", "observed", ("yes", "watch", "secrets", "--namespace=default"))
        test.check_agent_permissions("chart-agents")
        test.create_pods()


class Test:
    def __init__(self, folder, config):
        self.folder = folder
        self.config = config

    def kubectl(self, *arguments, **options):
        return subprocess.run(["kubectl", "--kubeconfig", self.config, *arguments], text=True, capture_output=True, **options)

    def apply(self, what, *arguments, **options):
        done = self.kubectl("apply", *arguments, **options)
        if done.returncode != 0:
            raise SystemExit(f"{what} cannot be applied:\n{done.stderr}")
        print(f"applied {what}: {len(done.stdout.splitlines())} objects")

    def apply_apart(self, what, **kustomization):
        namespace = what.replace("/", "-").replace(" ", "-")
        self.create_namespace(namespace)
        self.apply(what, "-k", self.kustomization(namespace, namespace=namespace, **kustomization))

    def create_namespace(self, name):
        space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": RESTRICTED}}
        self.kubectl("create", "-f", "-", input=json.dumps(space), check=True)

    def check_uninstall_keeps_namespace(self):
        """Deleting the namespace would delete the volume claims in it."""
        self.kubectl("delete", "--wait=false", "--ignore-not-found", "-k", KUBERNETES / "base", check=True)
        phase = self.kubectl("get", "namespace", "tricord", "--output=jsonpath={.status.phase}").stdout
        if phase != "Active":
            raise SystemExit(f"kubectl delete -k left the namespace in phase {phase!r}")
        self.apply("the base after deleting it", "-k", KUBERNETES / "base")

    def check_scraping_permissions(self, namespace, account):
        """The ClusterRoleBinding must follow the service account into a namespace other than the default one."""
        self.check_permissions(
            namespace,
            account,
            ("yes", "watch", "pods", "--all-namespaces"),
            ("yes", "get", "nodes", "--subresource=metrics"),
            ("yes", "get", "/metrics"),
            ("no", "get", "nodes", "--subresource=proxy"),
            ("no", "list", "secrets", "--all-namespaces"),
            ("no", "list", "secrets", f"--namespace={namespace}"),
        )

    def check_agent_permissions(self, namespace):
        """kube-state-metrics must be able to watch every resource that it exports."""
        path = "--output=jsonpath={.spec.template.spec.containers[0].args[0]}"
        flag = self.kubectl("get", "deployment", "kube-state-metrics", f"--namespace={namespace}", path, check=True).stdout
        exported = flag.removeprefix("--resources=").split(",")
        for account, resources in {"logs": ["pods"], "events": ["events"], "kube-state-metrics": exported}.items():
            allowed = [("yes", "watch", resource, "--all-namespaces") for resource in resources]
            self.check_permissions(namespace, account, *allowed, ("no", "list", "secrets", f"--namespace={namespace}"))

    def check_permissions(self, namespace, account, *cases):
        user = f"--as=system:serviceaccount:{namespace}:{account}"
        for expected, *request in cases:
            actual = self.kubectl("auth", "can-i", user, *request).stdout.strip()
            if actual != expected:
                raise SystemExit(
                    f"kubectl auth can-i {user} {' '.join(request)}: expected {expected}, got {actual!r}"
                )

    def apply_chart(self):
        self.create_namespace("chart")
        chart = ["helm", "template", "tricord", HERE.parent / "helm" / "tricord", "--namespace=chart"]
        for values in ([], ["--values", HERE / "values.yaml"]):
            made = subprocess.run(chart + values, check=True, capture_output=True, text=True).stdout
            # As Helm does, put the objects that name no namespace into that of the release.
            self.kubectl("config", "set-context", "--current", "--namespace=chart", check=True)
            self.apply(" ".join(["the chart", *map(str, values)]), "-f", "-", input=made)

    def kustomization(self, name, **content):
        """Writes one for folders of deploy/kubernetes, as users write theirs."""
        folder = self.folder / name
        folder.mkdir()
        for key in ("resources", "components"):
            content[key] = [os.path.relpath(KUBERNETES / path, folder) for path in content.get(key, [])]
        (folder / "kustomization.yaml").write_text(yaml.safe_dump(content))
        return folder

    def define_custom_kinds(self):
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        definitions = []
        for group_version, kinds in CUSTOM.items():
            group, version = group_version.split("/")
            for kind in kinds:
                singular = kind.lower()
                definitions.append({
                    "apiVersion": "apiextensions.k8s.io/v1",
                    "kind": "CustomResourceDefinition",
                    "metadata": {"name": f"{singular}s.{group}"},
                    "spec": {
                        "group": group,
                        "scope": "Namespaced",
                        "names": {"kind": kind, "singular": singular, "plural": f"{singular}s"},
                        "versions": [{"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
                    },
                })  # fmt: skip
        self.apply("custom kinds", "-f", "-", input=yaml.safe_dump_all(definitions))
        self.kubectl("wait", "--for=condition=Established", "--timeout=60s", "crd", "--all", check=True)

    def create_pods(self):
        """As the controllers would, from the template of every workload."""
        found = self.kubectl("get", "statefulsets,deployments,daemonsets,jobs", "--all-namespaces", "--output=json", check=True)
        pods = []
        for workload in json.loads(found.stdout)["items"]:
            template, metadata = workload["spec"]["template"], workload["metadata"]
            claims = workload["spec"].get("volumeClaimTemplates", [])
            volumes = [{"name": c["metadata"]["name"], "persistentVolumeClaim": {"claimName": "any"}} for c in claims]
            spec = template["spec"] | {"volumes": template["spec"].get("volumes", []) + volumes}
            names = {"name": f"{metadata['name']}-0", "namespace": metadata["namespace"]}
            pods.append({"apiVersion": "v1", "kind": "Pod", "metadata": template["metadata"] | names, "spec": spec})
        self.apply("pods of all workloads", "-f", "-", input=yaml.safe_dump_all(pods))


if __name__ == "__main__":
    main()
