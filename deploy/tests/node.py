"""A one-node Kubernetes cluster with local volumes, DNS and object storage.

It runs only in the namespaces that in-node.sh prepares. Its processes end with those.
"""

import contextlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

from busy_cluster import until
from control_plane import control_plane

# This is also the node's name, so that the API server needs no DNS to reach it.
ADDRESS = "10.200.0.1"
POD_NETWORK = "10.244.0.0/24"
ZONE = "zone-a"
STATE = Path("/var/lib/node")
LOGS = Path("/var/log/node")
VOLUMES = 40
TIMEOUT_S = 300

BUCKET = "backups"
S3_VARIABLES = {
    "AWS_ENDPOINT": f"http://{ADDRESS}:9000",
    "AWS_REGION": "us-east-1",
    "AWS_ACCESS_KEY_ID": "test-user",
    "AWS_SECRET_ACCESS_KEY": "test-secret",
}

CONTAINERD = f"""
version = 2
# This plugin would create /opt/containerd on the host.
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/tricord:pause"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{STATE}/cni"}}
"""

CNI = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [
        {
            "type": "bridge",
            "bridge": "pods",
            "isDefaultGateway": True,
            "hairpinMode": True,
            "ipam": {"type": "host-local", "subnet": POD_NETWORK},
        }
    ],
}

KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "address": ADDRESS,
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [ADDRESS],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "volumePluginDir": f"{STATE}/volume-plugins",
    # The kubelet must accept the host as it is, and not react to its other users.
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failCgroupV1": False,
    "failSwapOn": False,
    "protectKernelDefaults": True,
    "oomScoreAdj": 0,
    "evictionHard": {"memory.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "localStorageCapacityIsolation": False,
}

COREFILE = f"""
.:53 {{
    bind {ADDRESS}
    errors
    kubernetes cluster.local {{
        kubeconfig {STATE}/kubeconfig test
    }}
}}
"""


def run(*command: str | Path, stdin: str | None = None) -> str:
    """Returns the output of a command, or raises a RuntimeError with its errors."""
    done = subprocess.run(
        command,
        input=stdin or "",
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stderr.strip()}")
    return done.stdout


def apply(objects: list[dict], *flags: str) -> None:
    items = {"apiVersion": "v1", "kind": "List", "items": objects}
    run("kubectl", "apply", *flags, "--filename=-", stdin=json.dumps(items))


@contextlib.contextmanager
def cluster(images: Path) -> Iterator[None]:
    """Starts the cluster with the archives in `images`, and points kubectl at it."""
    if socket.gethostname() != "tricord-test-node":
        raise SystemExit("run deploy/tests/kubernetes.sh, which isolates the cluster")
    (STATE / "cni").mkdir(parents=True)
    LOGS.mkdir()

    write("cni/pods.conflist", json.dumps(CNI))
    start("containerd", f"--config={write('containerd.toml', CONTAINERD)}")
    # Copies the node's zone to its pods, which is the default from Kubernetes 1.35 on.
    zone_labels = "--feature-gates=PodTopologyLabelsAdmission=true"
    # Otherwise, the API server waits for its watchers when it stops.
    quick_stop = "--shutdown-send-retry-after=true"
    with control_plane(STATE, zone_labels, quick_stop) as kubeconfig:
        os.environ["KUBECONFIG"] = str(kubeconfig)
        os.environ["KUBECACHEDIR"] = str(STATE / "kubectl")
        load_images(images)
        start_components(f"--kubeconfig={kubeconfig}")
        create_volumes()
        start_object_storage()

        ready = ["kubectl", "wait", "--for=condition=Ready", f"node/{ADDRESS}"]
        until("the node is ready", TIMEOUT_S, lambda: run(*ready))
        yield


def write(name: str, text: str) -> Path:
    (STATE / name).write_text(text)
    return STATE / name


def start(*command: str, **variables: str) -> None:
    with open(LOGS / f"{command[0]}.log", "wb") as log:
        subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | variables)


def load_images(images: Path) -> None:
    ctr = ["ctr", "--namespace=k8s.io", "images"]
    until("containerd responds", TIMEOUT_S, lambda: run(*ctr, "list"))
    for archive in images.iterdir():
        run(*ctr, "import", archive)
    if not (images / "next.tar").exists():
        name = "docker.io/library/tricord"
        run(*ctr, "tag", f"{name}:first", f"{name}:next")


def start_components(kubeconfig: str) -> None:
    alone = [kubeconfig, "--leader-elect=false", "--secure-port=0"]
    start("kube-scheduler", *alone)
    start(
        "kube-controller-manager",
        *alone,
        f"--flex-volume-plugin-dir={STATE}/volume-plugins",
        "--pvclaimbinder-sync-period=2s",
    )
    start(
        "kubelet",
        kubeconfig,
        f"--config={write('kubelet.json', json.dumps(KUBELET))}",
        f"--hostname-override={ADDRESS}",
        f"--node-ip={ADDRESS}",
        f"--node-labels=topology.kubernetes.io/zone={ZONE}",
    )
    start(
        "kube-proxy",
        kubeconfig,
        f"--hostname-override={ADDRESS}",
        f"--cluster-cidr={POD_NETWORK}",
        "--proxy-mode=iptables",
        "--iptables-localhost-nodeports=false",
        # Zero leaves these settings as they are.
        "--oom-score-adj=0",
        "--conntrack-max-per-core=0",
        "--conntrack-tcp-timeout-established=0",
        "--conntrack-tcp-timeout-close-wait=0",
    )
    start("coredns", f"-conf={write('Corefile', COREFILE)}")


def create_volumes() -> None:
    """Creates the default StorageClass and its volumes, each of which is used once."""
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    objects = [
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "local", "annotations": default},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        }
    ]
    on_node = {"key": "kubernetes.io/hostname", "operator": "Exists"}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}}
    for number in range(VOLUMES):
        path = STATE / "volumes" / str(number)
        path.mkdir(parents=True)
        run("mount", "--types=tmpfs", "--options=mode=755,size=100g", "tmpfs", path)
        objects.append(
            {
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": f"local-{number}"},
                "spec": {
                    "storageClassName": "local",
                    "accessModes": ["ReadWriteOnce"],
                    "capacity": {"storage": "100Gi"},
                    "local": {"path": str(path)},
                    "nodeAffinity": affinity,
                },
            }
        )
    apply(objects, "--server-side")


def start_object_storage() -> None:
    (STATE / "s3" / BUCKET).mkdir(parents=True)
    start(
        "minio",
        "server",
        f"--address={ADDRESS}:9000",
        f"--certs-dir={STATE}/s3-certs",
        str(STATE / "s3"),
        HOME=str(STATE),
        MINIO_ROOT_USER=S3_VARIABLES["AWS_ACCESS_KEY_ID"],
        MINIO_ROOT_PASSWORD=S3_VARIABLES["AWS_SECRET_ACCESS_KEY"],
        MINIO_UPDATE="off",
        MINIO_BROWSER="off",
    )


def log_tails(pattern: str) -> str:
    """Returns the last lines of the logs whose file names match `pattern`."""
    lines = []
    for log in sorted(LOGS.glob(pattern)):
        lines += [f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-8:]]
    return "\n".join(lines)
