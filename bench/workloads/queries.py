"""Times a query on several servers, and checks its result against the recording."""

import contextlib
import http.client
import statistics
import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass

from bench.servers import Server
from bench.workloads.backends import connect
from bench.workloads.report import Table, progress

WARMUP_RUNS = 2


@dataclass
class Call:
    """A GET request, and the function that reduces its response to a comparable result."""

    path: str
    parameters: dict[str, str | int]
    parse: Callable[[bytes], object]

    def fetch(
        self, connection: http.client.HTTPConnection, tenant: str = "default"
    ) -> bytes:
        # Repeated runs would otherwise measure only the result cache.
        url = f"{self.path}?{urllib.parse.urlencode(self.parameters)}&nocache=1"
        connection.request("GET", url, headers={"X-Scope-OrgID": tenant})
        response = connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"{url}: {response.status} {body[:500]!r}")
        return body


@dataclass
class Query:
    """The same query for Tricord and for the peer, with the expected result if it is known."""

    name: str
    tricord: Call
    peer: Call
    expected: object = None
    target: str = ""


def time_calls(
    servers: list[Server], calls: list[Call], runs: int
) -> tuple[list[float], list[object]]:
    """Returns the median wall times and the results. The servers take turns, so that they see the same noise."""
    times_ms: list[list[float]] = [[] for _ in servers]
    bodies = [b""] * len(servers)
    with contextlib.ExitStack() as stack:
        connections = [
            stack.enter_context(contextlib.closing(connect(server)))
            for server in servers
        ]
        for _ in range(WARMUP_RUNS + runs):
            for index, call in enumerate(calls):
                started = time.perf_counter()
                bodies[index] = call.fetch(connections[index])
                times_ms[index].append((time.perf_counter() - started) * 1000)
    medians = [statistics.median(times[WARMUP_RUNS:]) for times in times_ms]
    return medians, [call.parse(body) for call, body in zip(calls, bodies)]


def measure_query(table: Table, servers: list[Server], query: Query, runs: int) -> None:
    """Adds the median wall time to `table`."""
    calls = [
        query.tricord if backend.is_tricord else query.peer
        for backend in table.backends
    ]
    medians, results = time_calls(servers, calls, runs)
    for backend, result in zip(table.backends, results):
        if result != query.expected:
            progress(
                f"{query.name}: {backend.name} returned {result!s:.500} instead of {query.expected!s:.500}"
            )
    correct = [result == query.expected for result in results]
    table.add(f"{query.name}, ms", medians, query.target, correct)
