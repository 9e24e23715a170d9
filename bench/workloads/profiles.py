"""Part `profiles`: measures the disk usage and the merge time of one hour of generated CPU profiles.

The stacks have the shape of `TestProfile::with_generated_stacks`: 6 to 13 frames of 600 functions, with shared
outer frames and a skewed frequency. A row is a distinct pair of stack and span in a profile.
"""

import json
import random
import statistics
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from bench.servers import Server
from bench.workloads.backends import (
    CONNECTIONS,
    STORAGE_FLAGS,
    Settings,
    connect,
    write,
)
from bench.workloads.report import Table

QUERY = 'process_cpu:cpu:nanoseconds:cpu:nanoseconds{service_name="shop"}'
PUSH_PATH = "/push.v1.PusherService/Push"
PUSH_HEADERS = {"Content-Type": "application/proto"}
HOUR_S = 3600
UPLOAD_INTERVAL_S = 10
PERIOD_NS = 10_000_000
FUNCTIONS = 600
FILES = 40
ROWS = 400
# 2.25 rows per span, as in a recording of the Python SDK. Each span has 24 incompressible bytes of IDs.
SPANS = 178
PROFILES_PER_REQUEST = 10
QUERY_RUNS = 5


def varint(value: int) -> bytes:
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def field(number: int, content: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(content)) + content


def integers(*values: int, first: int = 1) -> bytes:
    """Encodes the values as consecutive fields."""
    return b"".join(
        varint(number << 3) + varint(value)
        for number, value in enumerate(values, first)
    )


def generate_stacks() -> list[bytes]:
    """Returns a pool of encoded stacks, in which frequent stacks occur more often."""
    rng, stacks = random.Random(0), []
    functions = [[rng.randrange(FUNCTIONS) for _ in range(4096)] for _ in range(13)]
    for number in range(4096):
        depths = reversed(range(rng.randint(6, 13)))
        frames = (functions[depth][number >> max(11 - depth, 0)] for depth in depths)
        stacks.append(field(1, b"".join(varint(frame + 1) for frame in frames)))
    return [
        stacks[rng.randrange(4096) * rng.randrange(4096) // 4096] for _ in range(65536)
    ]


class ProfileGenerator:
    """Encodes pprof profiles from fragments that are prepared once, because Python is slow."""

    def __init__(self, spans: int) -> None:
        self.spans = spans
        self.stacks = generate_stacks()
        strings = ["", "cpu", "nanoseconds", "span_id", "trace_id"]
        self.symbols = field(1, integers(1, 2)) + field(11, integers(1, 2))
        first_file = len(strings)
        strings += [f"src/module_{index}.py" for index in range(FILES)]
        for index in range(FUNCTIONS):
            function = integers(index + 1, len(strings), 0, first_file + index % FILES)
            location = integers(index + 1) + field(4, integers(index + 1, 10 + index))
            self.symbols += field(5, function) + field(4, location)
            strings.append(f"function_{index}")
        self.symbols += b"".join(field(6, text.encode()) for text in strings)
        # Each profile appends the span ID and the trace ID of its spans to the string table.
        ids = (len(strings) + row * spans // ROWS * 2 for row in range(ROWS))
        self.labels = [
            field(3, integers(3, id)) + field(3, integers(4, id + 1)) if spans else b""
            for id in ids
        ]
        self.values = {
            count: integers(count * PERIOD_NS, first=2) for count in (1, 2, 3)
        }

    def encode(self, seed: int, time_s: int) -> tuple[bytes, int]:
        """Returns a profile with exactly ROWS rows, and its total."""
        rng = random.Random(seed)
        stacks: dict[bytes, None] = {}
        while len(stacks) < ROWS:
            stacks.update(dict.fromkeys(rng.choices(self.stacks, k=ROWS - len(stacks))))
        counts = rng.choices((1, 2, 3), k=ROWS)
        samples = (
            stack + self.values[count] + labels
            for stack, count, labels in zip(stacks, counts, self.labels)
        )
        # Samples and IDs are shorter than 128 bytes, so their length is one byte.
        parts = [b"\x12%c%b" % (len(sample), sample) for sample in samples]
        parts.append(self.symbols)
        parts += [
            b"\x32\x10%016x\x32\x20%032x" % (rng.getrandbits(64), rng.getrandbits(128))
            for _ in range(self.spans)
        ]
        parts.append(integers(time_s * 10**9, UPLOAD_INTERVAL_S * 10**9, first=9))
        return b"".join(parts), sum(counts) * PERIOD_NS


def encode_series(pod: int, profile: bytes) -> bytes:
    """Returns one series of a push.v1 request."""
    labels = {"__name__": "process_cpu", "service_name": "shop", "pod": f"shop-{pod}"}
    pairs = (
        field(1, name.encode()) + field(2, value.encode())
        for name, value in labels.items()
    )
    return field(
        1, b"".join(field(1, pair) for pair in pairs) + field(2, field(1, profile))
    )


def upload(server: Server, generator: ProfileGenerator, pods: int, start_s: int) -> int:
    """Sends the profiles in time order, and returns the sum of their totals."""
    count = pods * HOUR_S // UPLOAD_INTERVAL_S
    pending = iter(range(0, count, PROFILES_PER_REQUEST))

    def run_client(_index: int) -> int:
        total = 0
        with connect(server) as connection:
            for first in pending:
                series = []
                for index in range(first, min(first + PROFILES_PER_REQUEST, count)):
                    step, pod = divmod(index, pods)
                    profile, value = generator.encode(
                        index, start_s + step * UPLOAD_INTERVAL_S
                    )
                    series.append(encode_series(pod, profile))
                    total += value
                write(connection, PUSH_PATH, PUSH_HEADERS, b"".join(series))
        return total

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return sum(pool.map(run_client, range(CONNECTIONS)))


def time_merge(server: Server, start_s: int, total: int) -> float:
    """Returns the median time of the hour's flame graph in milliseconds, and checks its total."""
    parameters = urllib.parse.urlencode(
        {"query": QUERY, "start": start_s, "end": start_s + HOUR_S}
    )
    times_ms = []
    for _ in range(QUERY_RUNS):
        began_s = time.perf_counter()
        body = server.get(f"/api/v1/profiles/flamegraph?{parameters}")
        times_ms.append((time.perf_counter() - began_s) * 1000)
        if json.loads(body)["data"]["total"] != total:
            raise RuntimeError("the flame graph has a wrong total")
    return statistics.median(times_ms)


def measure(settings: Settings, pods: int, spans: int) -> dict[str, float]:
    start_s = int(time.time()) - HOUR_S
    rows = pods * HOUR_S // UPLOAD_INTERVAL_S * ROWS

    with settings.tricord.start(
        settings.directory, ["profiles"], STORAGE_FLAGS
    ) as deployment:
        server = deployment.servers["profiles"]
        before_s = server.cpu_s()
        total = upload(server, ProfileGenerator(spans), pods, start_s)
        deployment.flush()
        deployment.compact()

        return {
            "CPU seconds per million rows": (server.cpu_s() - before_s) * 1e6 / rows,
            "Flame graph of all pods, ms": time_merge(server, start_s, total),
            "Disk space per row, bytes": deployment.stop() / rows,
        }


def run(settings: Settings) -> list[Table]:
    table = Table("One hour", ["100 pods without span IDs", "25 pods with span IDs"])
    without_spans = measure(settings, settings.pick(100, 1), 0)
    with_spans = measure(settings, settings.pick(25, 1), SPANS)
    table.add_columns([without_spans, with_spans])
    return [table]
