"""Records OTLP/HTTP request bodies and Prometheus scrapes with their arrival times."""

import struct
import threading
import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from bench.lab.network import Address, request, spawn

SCRAPE_INTERVAL_S = 15
SCRAPE_PATH = "/api/v1/import/prometheus"
# The exporters' own runtime metrics, and large families that never change.
DROPPED_PREFIXES = ("#", "go_", "process_", "promhttp_", "erlang_", "pg_settings_")
# The arrival time in seconds, and the lengths of the path and the compressed body that follow.
HEADER = struct.Struct("<dII")


@dataclass
class Frame:
    arrival_s: float
    path: str
    body: bytes


def read_frames(file: Path) -> Iterator[Frame]:
    with file.open("rb") as source:
        while header := source.read(HEADER.size):
            arrival_s, path_length, body_length = HEADER.unpack(header)
            path = source.read(path_length).decode()
            yield Frame(arrival_s, path, zlib.decompress(source.read(body_length)))


class Recorder(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, address: Address, file: Path) -> None:
        super().__init__(address, OtlpHandler)
        self.output = file.open("xb", buffering=0)
        self.lock = threading.Lock()
        spawn(self.serve_forever)

    def append(self, path: str, body: bytes) -> None:
        compressed = zlib.compress(body, 1)
        with self.lock:
            header = HEADER.pack(time.time(), len(path), len(compressed))
            self.output.write(header + path.encode() + compressed)

    def scrape_forever(self, job: str, host: str, address: Address) -> None:
        """Records an exporter's samples, with the labels and the `up` series that Prometheus would add."""
        target = f'job="{job}",instance="{host}:{address[1]}"'
        while True:
            status, body = request(address, "/metrics")
            lines = body.decode().splitlines() if status == 200 else []
            lines.append(f"up {int(status == 200)}")

            samples = []
            for line in lines:
                if not line or line.startswith(DROPPED_PREFIXES):
                    continue
                series, value = line.rsplit(" ", 1)
                name, _, labels = series.removesuffix("}").partition("{")
                labels = f"{target},{labels}".removesuffix(",")
                samples.append(f"{name}{{{labels}}} {value}")

            self.append(SCRAPE_PATH, "\n".join(samples).encode())
            time.sleep(SCRAPE_INTERVAL_S - time.time() % SCRAPE_INTERVAL_S)


class OtlpHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Recorder

    def do_POST(self) -> None:
        self.server.append(self.path, self._read_body())

        self.send_response_only(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def _read_body(self) -> bytes:
        if length := self.headers["Content-Length"]:
            return self.rfile.read(int(length))

        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return body
