"""A local cluster with senders and readers, for tests that look at a working Tricord."""

import contextlib
import hashlib
import json
import os
import pathlib
import random
import signal
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

PORTS = range(23000, 23900, 10)
TOKEN = "for the test"
LOG_RULES = """
rules:
  - {name: health checks, match: '{service_name="shop"} |= "GET /health"', action: drop}
"""
RPC_TLS = """
tls_server_config:
  {cert_file: rpc.crt, key_file: rpc.key, client_ca_file: rpc.crt, client_auth_type: RequireAndVerifyClientCert}
"""
# One that signs itself, for all processes.
CERTIFICATE = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30",
               "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE",
               "-keyout", "rpc.key", "-out", "rpc.crt"]


def binary():
    target = os.environ.get("CARGO_TARGET_DIR") or os.path.expanduser("~/.cache/tricord/target")
    return os.environ.get("TRICORD_BINARY") or f"{target}/debug/tricord"


def http(url, body=None, **headers):
    """The body of an answer; an error names what was asked and what came back."""
    request = urllib.request.Request(url, data=body, headers={"Authorization": f"Bearer {TOKEN}"} | headers)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.read()
    except urllib.error.HTTPError as error:
        raise RuntimeError(f"{url}: {error.code} {error.read().decode(errors='replace')}") from None


def until(what, seconds, check):
    """The first true value of `check`; fails with its last word when the time is over."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if value := check():
                return value
            last = "not yet"
        except (OSError, RuntimeError) as error:
            last = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"{what}: {last}")
        time.sleep(0.2)


def free_ports(count):
    """The first of so many free ports in a row."""
    def is_free(port):
        try:
            socket.create_server(("127.0.0.1", port)).close()
            return True
        except OSError:
            return False
    starts = [start for start in PORTS if start + count <= PORTS.stop]
    for start in random.sample(starts, len(starts)):
        if all(is_free(port) for port in range(start, start + count)):
            return start
    raise RuntimeError(f"no {count} free ports in a row in {PORTS}")


@contextlib.contextmanager
def running(command, log, **options):
    """A process while the block runs; its output goes to a file."""
    with open(log, "wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, **options)
        try:
            yield process
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(timeout=60)


@contextlib.contextmanager
def cluster(folder, base_port):
    """Three metadata members, three data nodes, an ingester and a proxy; gives the rows of cluster.json."""
    token = {"sha256": [hashlib.sha256(TOKEN.encode()).hexdigest()], "tenants": ["*"], "rights": ["read", "write", "admin"]}
    files = {
        "log-rules": LOG_RULES,
        "web-config": "http_server_config: {http2: true}",
        "access": json.dumps({"tokens": {"test": token}}),
        "rpc-tls": RPC_TLS,
    }
    for name, text in files.items():
        pathlib.Path(folder, f"{name}.yaml").write_text(text)
    subprocess.run(CERTIFICATE, cwd=folder, check=True, capture_output=True)
    home = pathlib.Path(folder, "cluster")
    command = [binary(), "local-cluster", "--base-port", str(base_port), "--data-dir", home, "--shards", "16"]
    command += ["--", "--own-telemetry=true", "--own-telemetry-interval=1s"]
    command += [f"--{name}={folder}/{name}.yaml" for name in files]
    log = pathlib.Path(folder, "cluster.log")
    with running(command, log) as process:
        def ready():
            if process.poll() is not None:
                raise SystemExit(f"the cluster ended:\n{log.read_text()}")
            rows = home / "cluster.json"
            return rows.exists() and json.loads(rows.read_text())
        yield until("the cluster is ready", 60, ready)


class Load:
    """Sends metrics, traces, logs and profiles, and runs queries, until the block ends."""

    def __init__(self, rows):
        of = {row["role"]: row for row in rows}
        self.http, self.otlp = f"http://{of['ingester']['http']}", f"http://{of['ingester']['otlp_http']}"
        self.proxy = f"http://{of['proxy']['http']}"
        self.stop, self.error, self.rounds = threading.Event(), None, 0

    def __enter__(self):
        self.thread = threading.Thread(target=self.run)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        self.thread.join()

    def run(self):
        try:
            while not self.stop.wait(0.1):
                self.send(time.time_ns())
                self.ask(time.time())
                self.rounds += 1
        except Exception as error:  # for the thread that waits for data
            self.error = error

    def send(self, now):
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
        point = {"timeUnixNano": str(now), "asDouble": self.rounds}
        span = {"traceId": f"{now:032x}", "spanId": f"{now:016x}", "name": "buy", "kind": 2,
                "startTimeUnixNano": str(now - 10**7), "endTimeUnixNano": str(now)}
        lines = [{"timeUnixNano": str(now), "body": {"stringValue": text}} for text in ("sold", "GET /health")]
        requests = {
            "metrics": {"resourceMetrics": [{"resource": resource, "scopeMetrics": [
                {"metrics": [{"name": "stock", "gauge": {"dataPoints": [point]}}]}]}]},
            "traces": {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]},
            "logs": {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": lines}]}]},
        }
        for signal_name, request in requests.items():
            http(f"{self.otlp}/v1/{signal_name}", json.dumps(request).encode(), **{"Content-Type": "application/json"})
        http(f"{self.http}/ingest?name=shop", b"main;buy 1\n")
        # A label that is too long is refused for good, as some sender always has one.
        with contextlib.suppress(RuntimeError):
            http(f"{self.http}/api/v1/import/prometheus", f'stock{{shelf="{"x" * 70_000}"}} 1'.encode())

    def ask(self, now):
        questions = [
            ("/api/v1/query", {"query": "sum(stock)"}),
            ("/api/v1/query_range", {"query": "stock", "start": now - 60, "end": now, "step": 1}),
            ("/loki/api/v1/query_range", {"query": '{service_name="shop"}'}),
            ("/tempo/api/search", {"q": '{name = "buy"}'}),
        ]
        for path, question in questions:
            http(f"{self.proxy}{path}?{urllib.parse.urlencode(question)}")
