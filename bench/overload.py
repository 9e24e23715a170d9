"""Measures a cluster of three all-role processes under five times the load that it can take.

The processes share one CPU core, and the senders use the others. The benchmark first finds the peak throughput with
senders that wait for their responses. It then sends requests at a multiple of that rate, and finally at half of it.
The cluster has recovered when the status is healthy and no later request fails or takes over two seconds.
"""

import argparse
import asyncio
import collections
import contextlib
import itertools
import json
import os
import re
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from bench.servers import Server, free_address, start_tricord

CLIENT_TIMEOUT_S = 10
HEALTHY_LATENCY_S = 2
REQUEST = b"POST /api/v1/import/prometheus HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s"

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass
class WriteResult:
    started_s: float
    ended_s: float
    status: str

    def is_accepted(self) -> bool:
        return self.status.startswith("2")


class LoadGenerator:
    """Sends new samples for series that cover all shards."""

    def __init__(self, servers: list[Server], samples: int) -> None:
        self.ports = itertools.cycle(
            int(server.url.rsplit(":", 1)[1]) for server in servers
        )
        self.idle_connections: dict[int, list[Connection]] = collections.defaultdict(
            list
        )
        self.timestamps_ms = itertools.count(int(time.time() * 1000) - 300_000)
        self.lines = [
            f'load{{instance="{n % 200}",n="{n}"}} {n}'.encode() for n in range(samples)
        ]

    async def post(self) -> str:
        body = (b" %d\n" % next(self.timestamps_ms)).join([*self.lines, b""])
        port = next(self.ports)
        idle = self.idle_connections[port]
        reader, writer = (
            idle.pop() if idle else await asyncio.open_connection("127.0.0.1", port)
        )

        with contextlib.ExitStack() as on_failure:
            on_failure.callback(writer.close)
            writer.write(REQUEST % (len(body), body))
            head = await reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"content-length: (\d+)", head)
            await reader.readexactly(int(length[1]) if length else 0)
            on_failure.pop_all()

        idle.append((reader, writer))
        return head[9:12].decode()

    async def write(self) -> WriteResult:
        started_s = time.monotonic()
        try:
            status = await asyncio.wait_for(self.post(), CLIENT_TIMEOUT_S)
        except (OSError, EOFError, TimeoutError) as error:
            status = type(error).__name__
        return WriteResult(started_s, time.monotonic(), status)

    async def measure_throughput(self, senders: int, seconds: int) -> float:
        started_s = time.monotonic()

        async def count_accepted() -> int:
            accepted = 0
            while time.monotonic() < started_s + seconds:
                accepted += (await self.write()).is_accepted()
            return accepted

        counts = await asyncio.gather(*(count_accepted() for _ in range(senders)))
        return sum(counts) / (time.monotonic() - started_s)

    async def start_at_rate(
        self, rate: float, seconds: int
    ) -> list[asyncio.Task[WriteResult]]:
        started_s = time.monotonic()
        tasks = []
        for index in range(round(rate * seconds)):
            await asyncio.sleep(started_s + index / rate - time.monotonic())
            tasks.append(asyncio.create_task(self.write()))
        return tasks


async def read_status(command: list[str]) -> tuple[bool, int]:
    """Returns whether all shards are healthy, and the sum of their epochs."""
    shards = json.loads(await asyncio.to_thread(subprocess.check_output, command))[
        "shards"
    ]
    is_healthy = all(shard["state"] == "ok" for shard in shards)
    return is_healthy, sum(shard["epoch"] for shard in shards)


async def measure(
    load: LoadGenerator, status_command: list[str], args: argparse.Namespace
) -> None:
    peak = max([await load.measure_throughput(senders, 8) for senders in (3, 12, 48)])
    _, initial_epochs = await read_status(status_command)
    print(f"Peak: {peak * args.samples:,.0f} samples/s")

    started_s = time.monotonic()
    overload = await load.start_at_rate(peak * args.factor, args.seconds)
    ended_s = time.monotonic()

    recovery = asyncio.create_task(load.start_at_rate(peak / 2, 35))
    recovered_s = ended_s
    while not recovery.done():
        is_healthy, epochs = await read_status(status_command)
        recovered_s = recovered_s if is_healthy else time.monotonic()
        await asyncio.sleep(1)

    for result in await asyncio.gather(*recovery.result()):
        if (
            not result.is_accepted()
            or result.ended_s - result.started_s > HEALTHY_LATENCY_S
        ):
            recovered_s = max(recovered_s, result.ended_s)

    results = await asyncio.gather(*overload)
    accepted = sum(
        result.is_accepted() and result.ended_s <= ended_s for result in results
    )
    capacity = peak * (ended_s - started_s)
    print(f"Offered load: {len(results) / capacity:.0%} of the peak")
    print(f"Throughput: {accepted / capacity:.0%} of the peak (target: 70%)")
    print(
        f"Responses: {dict(collections.Counter(result.status for result in results))}"
    )
    print(f"Shard reconfigurations: {epochs - initial_epochs}")
    print(f"Recovery: {recovered_s - ended_s:.0f} s (target: 30 s)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tricord", required=True, metavar="BINARY")
    parser.add_argument("--samples", type=int, default=2000, help="per request")
    parser.add_argument("--factor", type=float, default=5)
    parser.add_argument("--seconds", type=int, default=60, help="of overload")
    args = parser.parse_args()

    server_core, *sender_cores = os.sched_getaffinity(0)
    members = [free_address() for _ in range(3)]
    metadata = f"--metadata={','.join(members)}"
    with contextlib.ExitStack() as stack:

        def start_host(rpc: str) -> Server:
            os.sched_setaffinity(0, [server_core])
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            flags = [
                metadata,
                f"--rpc-listen={rpc}",
                "--create-cluster",
                "--memory-limit=2GiB",
            ]
            return stack.enter_context(start_tricord(args.tricord, directory, flags))

        # No host is ready until all have started.
        with ThreadPoolExecutor(len(members)) as pool:
            servers = list(pool.map(start_host, members))

        os.sched_setaffinity(0, sender_cores)
        status_command = [args.tricord, "cluster", "status", "--json", metadata]
        asyncio.run(measure(LoadGenerator(servers, args.samples), status_command, args))


if __name__ == "__main__":
    main()
