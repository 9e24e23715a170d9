"""Runs MinIO on a loopback port, behind a proxy that counts requests and adds latency."""

import contextlib
import http.client
import os
import threading
import time
import unittest.mock
from collections import Counter
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from bench.servers import start

USER = "bench-user"
SECRET_KEY = "bench-secret-1"


class StorageProxy(ThreadingHTTPServer):
    """Forwards requests to `target` after `latency_s`."""

    request_queue_size = 128

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.target = target
        self.latency_s = 0.0
        self._counts: Counter[str] = Counter()
        self._lock = threading.Lock()

    def record(self, method: str, body_bytes: int) -> None:
        with self._lock:
            self._counts.update({method: 1, f"{method} bytes": body_bytes})

    def take_counts(self) -> Counter[str]:
        """Returns and resets the counts, with keys such as `GET` and `GET bytes`."""
        with self._lock:
            counts, self._counts = self._counts, Counter()
        return counts


class ProxyHandler(BaseHTTPRequestHandler):
    server: StorageProxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self.upstream = http.client.HTTPConnection(self.server.target)
        # The benchmark kills servers that have open connections.
        with contextlib.closing(self.upstream), contextlib.suppress(ConnectionError):
            super().handle()

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(self.server.latency_s)
        # The signature covers the Host header, so all headers are forwarded unchanged.
        self.upstream.request(self.command, self.path, body, dict(self.headers))
        response = self.upstream.getresponse()
        content = response.read()
        if not self.path.endswith("/probe"):
            self.server.record(self.command, len(body) + len(content))
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = forward


@contextlib.contextmanager
def start_object_storage(
    directory: Path, buckets: Sequence[str]
) -> Iterator[StorageProxy]:
    """Runs MinIO until the context ends. Meanwhile, child processes inherit the proxy's address and credentials."""
    cache = Path(os.environ.get("TRICORD_CACHE", Path.home() / ".cache/tricord"))
    binary = cache / "s3/bin/minio"
    if not binary.is_file():
        raise SystemExit("MinIO is not installed; run scripts/install-deps.sh s3")
    for bucket in buckets:
        (directory / "minio" / bucket).mkdir(parents=True)
    settings = [f"MINIO_ROOT_USER={USER}", f"MINIO_ROOT_PASSWORD={SECRET_KEY}"]
    settings += ["MINIO_UPDATE=off", "MINIO_BROWSER=off"]
    command = ["env", *settings, str(binary), "server", str(directory / "minio")]
    with (
        start(
            command, "--address", "/minio/health/ready", directory / "minio.log"
        ) as minio,
        StorageProxy(minio.url.removeprefix("http://")) as proxy,
    ):
        variables = {k: v for k, v in os.environ.items() if not k.startswith("AWS_")}
        variables |= {
            "AWS_ENDPOINT": f"http://127.0.0.1:{proxy.server_port}",
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": USER,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "NO_PROXY": "127.0.0.1",
        }
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            with unittest.mock.patch.dict(os.environ, variables, clear=True):
                yield proxy
        finally:
            proxy.shutdown()
