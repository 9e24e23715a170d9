"""Kubernetes' API server on its own store, on loopback: it takes and refuses objects as a cluster does, and runs nothing."""

import contextlib
import json
import pathlib
import secrets
import signal
import socket
import subprocess
import sys
import time

PATIENCE_S = 120


def free_ports(count):
    """Ports below those that outgoing connections take."""
    found = []
    for port in range(21000, 32000):
        with socket.socket() as tried, contextlib.suppress(OSError):
            tried.bind(("127.0.0.1", port))
            found.append(port)
        if len(found) == count:
            return found
    raise SystemExit("no free ports")


@contextlib.contextmanager
def control_plane(folder, *api_flags):
    """Runs one while the block does, and gives the path of the kubeconfig for it."""
    store, peers, api = free_ports(3)
    token = secrets.token_hex(16)
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", folder / "accounts.key", "2048"], check=True, capture_output=True)
    commands = {
        "etcd": [
            "--data-dir", folder / "etcd", "--unsafe-no-fsync",
            "--listen-client-urls", f"http://127.0.0.1:{store}", "--advertise-client-urls", f"http://127.0.0.1:{store}",
            "--listen-peer-urls", f"http://127.0.0.1:{peers}",
            "--initial-advertise-peer-urls", f"http://127.0.0.1:{peers}", "--initial-cluster", f"default=http://127.0.0.1:{peers}",
        ],
        "kube-apiserver": [
            "--etcd-servers", f"http://127.0.0.1:{store}", "--cert-dir", folder,
            "--bind-address", "127.0.0.1", "--advertise-address", "127.0.0.1", "--secure-port", str(api),
            "--endpoint-reconciler-type", "none", "--service-cluster-ip-range", "10.96.0.0/16",
            "--token-auth-file", folder / "tokens.csv", "--authorization-mode", "RBAC",
            "--service-account-issuer", "https://kubernetes.default.svc",
            "--service-account-key-file", folder / "accounts.key", "--service-account-signing-key-file", folder / "accounts.key",
            # Nobody makes the accounts that it would ask for.
            "--disable-admission-plugins", "ServiceAccount",
            *api_flags,
        ],
    }  # fmt: skip
    config = folder / "kubeconfig"
    config.write_text(json.dumps({
        "clusters": [{"name": "test", "cluster": {"server": f"https://127.0.0.1:{api}", "insecure-skip-tls-verify": True}}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }))  # fmt: skip
    # Who stops the test stops them too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with contextlib.ExitStack() as stack:
        servers = {}
        for name, arguments in commands.items():
            log = stack.enter_context(open(folder / f"{name}.log", "wb"))
            servers[name] = subprocess.Popen([name, *arguments], stdout=log, stderr=log)
            stack.callback(stop, servers[name])
        wait_until_ready(config, folder, servers)
        yield config


def wait_until_ready(config, folder, servers):
    deadline = time.monotonic() + PATIENCE_S
    ready = ["kubectl", "--kubeconfig", config, "get", "--raw", "/readyz"]
    while subprocess.run(ready, capture_output=True).returncode != 0:
        for name, server in servers.items():
            if server.poll() is not None or time.monotonic() > deadline:
                log = pathlib.Path(folder, f"{name}.log").read_text(errors="replace")
                raise SystemExit(f"{name} does not get ready:\n{log[-3000:]}")
        time.sleep(0.2)


def stop(server):
    server.terminate()
    try:
        server.wait(20)
    except subprocess.TimeoutExpired:
        server.kill()
        server.wait()
