"""Times a query on Tricord and on its peer, and compares their results."""

import contextlib
import http.client
import statistics
import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass

from bench.workloads.backends import Deployment, connect
from bench.workloads.report import progress

WARMUP_RUNS = 2
VISIBILITY_POLL_INTERVAL_S = 0.5


@dataclass
class Call:
    """A GET request, and the function that reduces its response to a comparable result."""

    path: str
    parameters: dict[str, str | int]
    parse: Callable[[bytes], object]

    def fetch(
        self, connection: http.client.HTTPConnection, headers: dict[str, str]
    ) -> bytes:
        # Repeated runs would otherwise measure only the result cache.
        url = f"{self.path}?{urllib.parse.urlencode(self.parameters)}&nocache=1"
        connection.request("GET", url, headers=headers)
        response = connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"{url}: {response.status} {body[:500]!r}")
        return body


@dataclass
class Query:
    """The same query for Tricord and for the Victoria servers."""

    name: str
    tricord: Call
    peer: Call

    def call_for(self, deployment: Deployment) -> Call:
        return self.tricord if deployment.backend.is_tricord else self.peer


def time_query(
    deployments: list[Deployment], signal: str, query: Query, runs: int
) -> list[float]:
    """Returns the median wall times in milliseconds. The servers take turns, so that they see the same noise."""
    times_ms: list[list[float]] = [[] for _ in deployments]
    with contextlib.ExitStack() as stack:
        connections = [
            stack.enter_context(connect(deployment.servers[signal]))
            for deployment in deployments
        ]

        for _ in range(WARMUP_RUNS + runs):
            for deployment, connection, times in zip(
                deployments, connections, times_ms
            ):
                started = time.perf_counter()
                query.call_for(deployment).fetch(
                    connection, deployment.tenant_headers(0)
                )
                times.append((time.perf_counter() - started) * 1000)
    return [statistics.median(times[WARMUP_RUNS:]) for times in times_ms]


def fetch_result(
    deployment: Deployment, signal: str, call: Call, tenant: int = 0
) -> object:
    with connect(deployment.servers[signal]) as connection:
        return call.parse(call.fetch(connection, deployment.tenant_headers(tenant)))


def results_agree(
    deployments: list[Deployment], signal: str, query: Query, deadline: float
) -> bool:
    """Returns whether both results are equal by the deadline. The peers make writes searchable after a delay."""
    while True:
        own, peer = (
            fetch_result(deployment, signal, query.call_for(deployment))
            for deployment in deployments
        )
        if own == peer:
            return True

        if time.monotonic() > deadline:
            progress(f"{query.name}: Tricord returned {own!s:.500}")
            progress(f"{query.name}: the peer returned {peer!s:.500}")
            return False
        time.sleep(VISIBILITY_POLL_INTERVAL_S)
