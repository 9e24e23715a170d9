"""A webhook on a loopback port that records which alerts it has received."""

import contextlib
import http.server
import json
import threading
from collections.abc import Iterator


class Webhook(http.server.ThreadingHTTPServer):
    """Accepts notifications in Alertmanager's format."""

    # Alertmanager connects once for each group that is due.
    request_queue_size = 4096

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), NotificationHandler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.lock = threading.Lock()
        self.fingerprints: set[str] = set()

    def record(self, body: bytes) -> None:
        alerts = json.loads(body)["alerts"]
        with self.lock:
            self.fingerprints.update(alert["fingerprint"] for alert in alerts)


class NotificationHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Webhook

    def handle(self) -> None:
        # The sender is killed with its connections open.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        self.server.record(self.rfile.read(int(self.headers["Content-Length"])))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@contextlib.contextmanager
def serve_webhook() -> Iterator[Webhook]:
    """Runs a webhook until the context ends."""
    with Webhook() as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        try:
            yield webhook
        finally:
            webhook.shutdown()
