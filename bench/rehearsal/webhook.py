"""A webhook on a loopback port that records which alerts it has received."""

import contextlib
import http.server
import json
import threading
import time
from collections.abc import Iterator

TIMEOUT_S = 120


class Webhook(http.server.ThreadingHTTPServer):
    """Accepts notifications in Alertmanager's format."""

    # Alertmanager connects once for each group that is due.
    request_queue_size = 4096

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), NotificationHandler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.changed = threading.Condition()
        self.fingerprints: set[str] = set()
        self.last_received_s = 0.0

    def record(self, body: bytes) -> None:
        alerts = json.loads(body)["alerts"]
        with self.changed:
            self.fingerprints.update(alert["fingerprint"] for alert in alerts)
            self.last_received_s = time.monotonic()
            self.changed.notify()

    def wait_for_alerts(self, count: int) -> float:
        """Waits for `count` different alerts, and returns the monotonic time at which the last one arrived."""
        with self.changed:
            if not self.changed.wait_for(
                lambda: len(self.fingerprints) >= count, TIMEOUT_S
            ):
                received = len(self.fingerprints)
                raise TimeoutError(f"only {received} of {count} alerts were delivered")
            return self.last_received_s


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
