#!/usr/bin/env python3
"""The chart with its defaults makes the objects of the base, apart from labels that Helm needs and the namespace. It
also renders every setting as given and rejects values that cannot start."""

import difflib
import os
import pathlib
import re
import subprocess
import sys
import tempfile

import yaml

DEPLOY = pathlib.Path(__file__).resolve().parent.parent
HELMS = {"app.kubernetes.io/instance", "app.kubernetes.io/managed-by", "helm.sh/chart", "checksum/settings"}
TEMPLATE = ["helm", "template", "tricord", DEPLOY / "helm" / "tricord"]


def main():
    base = objects("kubectl", "kustomize", DEPLOY / "kubernetes" / "base")
    check_equal(base, objects(*TEMPLATE))
    print("the chart makes the objects of the base")
    check_component("scraping")
    check_component("notifications")
    check_component("prometheusOperator", ["scraping", "prometheus-operator"])
    for task in ["backup", "restore"]:
        check_component(task)
        check_component(task, [task, "rpc-secret"], f"{task}.enabled=true,rpcSecretName=tricord-rpc")
    check_cluster_monitoring()
    check_rpc_secret()
    check_anti_affinity()
    check_reused_values()
    check_settings()
    check_network_policies()
    check_extra_ports()
    check_single_member_is_rejected()


def check_equal(kustomized, chart):
    difference = list(
        difflib.unified_diff(kustomized, chart, "kustomize", "chart", lineterm="")
    )
    if difference:
        sys.exit("\n".join(difference))


def check_component(name, components=None, value=None):
    """NAME.enabled renders the objects of the kustomize component, including its files and RBAC rules."""
    with tempfile.TemporaryDirectory() as folder:
        kubernetes = os.path.relpath(DEPLOY / "kubernetes", os.path.realpath(folder))
        kustomization = {
            "resources": [f"{kubernetes}/base"],
            "components": [f"{kubernetes}/components/{component}" for component in components or [name]],
        }
        pathlib.Path(folder, "kustomization.yaml").write_text(
            yaml.safe_dump(kustomization)
        )
        component = objects("kubectl", "kustomize", folder)
    check_value(name, component, value)


def check_value(name, kustomized, value=None):
    value = value or f"{name}.enabled=true"
    chart = objects(*TEMPLATE, "--namespace=tricord", f"--set={value}")
    # The chart prefixes cluster-wide names with the namespace, and its network policies need no pod label.
    chart = [
        line.replace("tricord:tricord-scraping", "tricord-scraping") for line in chart
    ]
    check_equal([line for line in kustomized if not re.fullmatch(r" +tricord-(scraping|notifications): 'true'", line)], chart)
    print(f"the chart renders the same objects as kustomize with {value}")


def check_cluster_monitoring():
    """The chart also creates the agents' namespace, and their network policy only together with Tricord's."""
    overlay = objects("kubectl", "kustomize", DEPLOY / "kubernetes" / "overlays" / "cluster-monitoring")
    expected = [item for item in yaml.safe_load_all("\n".join(overlay)) if (item["kind"], item["metadata"]["name"]) != ("NetworkPolicy", "agents")]
    expected.append(yaml.safe_load((DEPLOY / "kubernetes" / "agents" / "namespace.yaml").read_text()))
    check_value("clusterMonitoring", comparable(expected))

    flags = ["--namespace=other", "--values", DEPLOY / "tests" / "values.yaml"]
    rendered = subprocess.run([*TEMPLATE, *flags], check=True, capture_output=True, text=True).stdout
    for text in ["https://observed-ingester.other:4318", "[other-agents]", 'metadata.name: "other"', "name: writer", "start_at: end"]:
        if text not in rendered or "tricord-agents" in rendered:
            sys.exit(f"in another namespace, the chart lacks {text} or refers to tricord-agents")


def check_rpc_secret():
    """With authentication, all four roles get a generated secret. An upgrade must not lock the running pods out."""
    check_component("rpc-secret", value="rpcSecretName=tricord-rpc")

    secured = [*TEMPLATE, "--set=settings.TRICORD_ACCESS=/etc/access.yaml"]
    for flags, expected in [([], (1, 4)), (["--set=settings.TRICORD_RPC_TLS=/etc/rpc.yaml"], (0, 0))]:
        lines = [line.strip() for line in objects(*secured, *flags)]
        if (lines.count("kind: Secret"), lines.count("secretName: tricord-rpc")) != expected:
            sys.exit(f"with {flags}, the chart does not have {expected} Secrets and volumes for RPC")

    result = subprocess.run([*secured, "--is-upgrade"], capture_output=True, text=True)
    if result.returncode == 0 or "TRICORD_RPC_SECRET_OPTIONAL" not in result.stderr:
        sys.exit(f"an upgrade requires the new RPC secret at once: {result.stderr}")


def check_anti_affinity():
    """Replicas stay on separate machines, also beside the user's own rules, unless the user opts out."""
    own_rule = '{"requiredDuringSchedulingIgnoredDuringExecution":[{"topologyKey":"rack"}]}'
    small = objects("kubectl", "kustomize", DEPLOY / "kubernetes" / "overlays" / "small")
    for lines, expected in [
        (objects(*TEMPLATE), [["kubernetes.io/hostname"]] * 2),
        (objects(*TEMPLATE, f"--set-json=affinity.podAntiAffinity={own_rule}"), [["rack", "kubernetes.io/hostname"]] * 2),
        (objects(*TEMPLATE, "--set=sharedMachines=true"), [[], []]),
        (small, [[], []]),
    ]:
        pods = [item["spec"]["template"]["spec"] for item in yaml.safe_load_all("\n".join(lines)) if item["kind"] == "StatefulSet"]
        rules = [pod.get("affinity", {}).get("podAntiAffinity", {}) for pod in pods]
        keys = [[term["topologyKey"] for term in rule.get("requiredDuringSchedulingIgnoredDuringExecution", [])] for rule in rules]
        if keys != expected:
            sys.exit(f"the StatefulSets have the anti-affinity {keys} instead of {expected}")


def check_reused_values():
    """`helm upgrade --reuse-values` renders the chart without the defaults that the installed release did not have."""
    missing = ["--set=prometheusOperator=null", "--set=scraping.enabled=true"]
    check_equal(objects(*TEMPLATE, missing[1]), objects(*TEMPLATE, *missing, "--set=clusterMonitoring=null,backup=null,restore=null"))
    enabled = [*TEMPLATE, *missing, "--set=clusterMonitoring.enabled=true"]
    check_equal(objects(*enabled), objects(*enabled, "--set=clusterMonitoring.logs=null,clusterMonitoring.createNamespace=null"))


def check_settings():
    """Values that Helm treats as empty override the chart's defaults too."""
    given = {"TRICORD_CREATE_CLUSTER": "false", "TRICORD_OWN_TELEMETRY": "false", "TRICORD_RETENTION": "0", "TRICORD_LOG_FORMAT": ""}
    flags = [f"--set=settings.{name}={value}" for name, value in given.items()]
    command = [*TEMPLATE, "--show-only=templates/settings.yaml", *flags]
    rendered = yaml.safe_load(subprocess.run(command, check=True, capture_output=True, text=True).stdout)["data"]
    if not given.items() <= rendered.items():
        sys.exit(f"the chart renders {given} as {rendered}")


def check_network_policies():
    """The chart's policies open the same ports and addresses as the component's. Only their selectors differ."""

    def rules(documents):
        return {
            item["metadata"]["name"]: [
                (direction, rule.get("ports"), [peer.get("ipBlock") for peer in rule.get("to", [])])
                for direction in ["ingress", "egress"]
                for rule in item["spec"].get(direction, [])
            ]
            for item in documents
            if item["kind"] == "NetworkPolicy"
        }

    policies = DEPLOY / "kubernetes" / "components" / "network-policies" / "policies.yaml"
    # The component empties the policy of the base.
    component = rules(yaml.safe_load_all(policies.read_text())) | {"tricord-rpc": []}
    flags = [f"--set={name}.enabled=true" for name in ["networkPolicy", "scraping", "notifications"]]
    flags.append("--set=settings.TRICORD_KAFKA_BROKERS=kafka:9092")
    chart = rules(yaml.safe_load_all("\n".join(objects(*TEMPLATE, *flags))))
    if chart != component:
        sys.exit(f"the chart allows {chart}, but the component allows {component}")


def check_extra_ports():
    """An extra port is added to the role's Service and to the network policy for its clients."""
    for role, policy in [("ingester", "tricord-senders"), ("proxy", "tricord-readers")]:
        flags = ["--set=networkPolicy.enabled=true", f'--set-json={role}.extraPorts=[{{"name":"extra","port":6831,"protocol":"UDP"}}]']
        rendered = yaml.safe_load_all("\n".join(objects(*TEMPLATE, *flags)))
        names = [item["metadata"]["name"] for item in rendered if "'port': 6831, 'protocol': 'UDP'" in str(item)]
        if names != [policy, f"tricord-{role}"]:
            sys.exit(f"the chart adds the extra port of the {role} to {names}")


def check_single_member_is_rejected():
    """A single metadata member refuses to start with TRICORD_CREATE_CLUSTER."""
    result = subprocess.run([*TEMPLATE, "--set=metadata.replicas=1"], capture_output=True, text=True)
    if result.returncode == 0 or "replicas" not in result.stderr:
        sys.exit(f"the chart does not reject metadata.replicas=1: {result.stderr}")


def objects(*command):
    """What a command prints, as lines that can be compared."""
    printed = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    # Kustomize puts a hash of its content into the name of a ConfigMap.
    printed = re.sub(r"(name: (tricord-cluster|tricord-connection|logs|events))-[a-z0-9]{10}\b", r"\1", printed)
    return comparable(yaml.safe_load_all(printed))


def comparable(documents):
    found = [plain(of) for of in documents if of]
    found.sort(key=lambda of: (of["kind"], of["metadata"]["name"]))
    return yaml.safe_dump_all(found).splitlines()


def plain(value):
    """Without what may differ; what is empty then says nothing."""
    if isinstance(value, list):
        # The chart has no single process, whose address a backup would take from TRICORD_ADVERTISE.
        return [plain(of) for of in value if not (isinstance(of, dict) and of.get("name") == "TRICORD_METADATA")]
    if not isinstance(value, dict):
        return value
    kept = {key: plain(of) for key, of in value.items() if key not in HELMS}
    if "name" in kept:
        kept.pop("namespace", None)
    return {key: of for key, of in kept.items() if of != {} or value[key] == {}}


if __name__ == "__main__":
    main()
