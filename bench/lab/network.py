"""The parts of the lab that send no telemetry: load balancers, the external API and the users."""

import contextlib
import http.client
import itertools
import random
import select
import socket
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

Address = tuple[str, int]

REQUESTS_PER_S = 4


def spawn(target: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=target, args=arguments, daemon=True)
    thread.start()
    return thread


def request(address: Address, path: str, method: str = "GET") -> tuple[int, bytes]:
    """Returns the response's status and body. The status is 0 if there is no response."""
    connection = http.client.HTTPConnection(*address, timeout=8)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read()
    except (OSError, http.client.HTTPException):
        return 0, b""
    finally:
        connection.close()


class Proxy:
    """A round-robin TCP load balancer that can delay responses. Without backends, it refuses connections."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.delay_s = 0.0
        self.ports: list[int] = []
        self.listener: socket.socket | None = None

    def set_backends(self, ports: list[int]) -> None:
        if ports:
            self.ports = ports

        if ports and not self.listener:
            self.listener = socket.create_server(self.address)
            spawn(self._accept, self.listener)
        elif self.listener and not ports:
            self.listener.shutdown(socket.SHUT_RDWR)
            self.listener = None

    def _accept(self, listener: socket.socket) -> None:
        with listener, contextlib.suppress(OSError):
            for count in itertools.count():
                client, _ = listener.accept()
                spawn(self._relay, client, self.ports[count % len(self.ports)])

    def _relay(self, client: socket.socket, port: int) -> None:
        with client, socket.socket() as server, contextlib.suppress(OSError):
            server.connect(("127.0.0.1", port))
            for side in (client, server):
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

            while True:
                source = select.select([client, server], [], [])[0][0]
                if source is server and self.delay_s:
                    time.sleep(self.delay_s)
                if not (data := source.recv(65536)):
                    return
                (client if source is server else server).sendall(data)


class RoutingApi(ThreadingHTTPServer):
    """The external API. `error_share` of its responses have the status `error_status`."""

    delay_s = 0.0
    error_status = 500
    error_share = 0.0

    def __init__(self, address: Address) -> None:
        super().__init__(address, RoutingHandler)
        spawn(self.serve_forever)


class RoutingHandler(BaseHTTPRequestHandler):
    server: RoutingApi

    def do_GET(self) -> None:
        time.sleep((0.04 + self.server.delay_s) * random.lognormvariate(0, 0.3))

        status = 502 if random.random() < 0.007 else 200
        if random.random() < self.server.error_share:
            status = self.server.error_status

        with contextlib.suppress(OSError):
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(b'{"meters": %d}' % random.randrange(500, 9000))


class LoadGenerator:
    """Sends requests with Poisson arrivals, whether or not earlier requests have finished."""

    def __init__(self, address: Address, seed: str) -> None:
        self.address = address
        self.random = random.Random(seed)
        self.rate_factor = 1.0

    def run(self) -> None:
        while True:
            time.sleep(self.random.expovariate(REQUESTS_PER_S * self.rate_factor))

            rider = self.random.randrange(100_000)
            # Stations above 200 do not exist.
            station = self.random.randint(1, 206)
            weights = {
                ("GET", f"/v2/stations/{station}"): 30,
                ("GET", f"/v2/zones/{station % 4}"): 17,
                ("POST", f"/v2/trips?rider={rider}&station={station}"): 28,
                ("GET", f"/v2/riders/{rider}/trips"): 19,
                ("GET", f"/v2/riders/{rider}/invoice"): 4,
                ("GET", "/robots.txt"): 2,
            }
            [(method, path)] = self.random.choices([*weights], [*weights.values()])
            spawn(request, self.address, path, method)
