"""Runs joins over 30 days of churning pods, with a memory limit of 1 GiB, and checks their results.

All containers have the same memory usage at a given time, so each sum is a multiple of that value.
"""

import json
import random
import time
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.servers import Server, start_tricord

DAY_S = 86_400
DAYS = 30
SCRAPE_INTERVAL_S = 30
STEP_S = 600
STEPS_PER_DAY = DAY_S // STEP_S
SCRAPES_PER_STEP = STEP_S // SCRAPE_INTERVAL_S
PODS = 860
NODES = 30
MEAN_LIFETIME_STEPS = 36
KINDS = ["ReplicaSet", "StatefulSet", "DaemonSet", "Job"]
CONTAINERS = ["app", "sidecar"]
PODS_PER_REQUEST = 20
FLAGS = ["--retention=90d", "--own-telemetry=false", "--proxy-enable-admin-api=true"]
MEMORY = "container_memory_working_set_bytes"
MEMORY_BY_SCRAPE = random.Random(1).choices(
    range(10**8, 2 * 10**8, 4096), k=STEPS_PER_DAY * SCRAPES_PER_STEP
)
# Each query has the number of pods in one series of its result.
QUERIES = {
    f"sum by (created_by_kind) ({MEMORY} * on (namespace, pod) "
    "group_left (created_by_kind) kube_pod_info)": PODS // len(KINDS),
    'sum(kube_pod_info{created_by_name="workload-7"} * on (namespace, pod) '
    f"group_right () {MEMORY})": 1,
    f"sum({MEMORY})": PODS,
}


@dataclass
class Pod:
    """The current pod of a workload."""

    workload: int
    end_step: int = 0
    suffix: int = 0

    def series(self) -> Iterator[dict[str, str]]:
        """Yields the labels of the info series, and then those of each container."""
        name = f"workload-{self.workload}"
        identity = {
            "namespace": f"team-{self.workload % 12}",
            "pod": f"{name}-{self.suffix:08x}",
            "uid": f"{self.suffix:032x}",
        }
        yield {
            "__name__": "kube_pod_info",
            "job": "kube-state-metrics",
            "instance": "kube-state-metrics",
            "created_by_kind": KINDS[self.workload % len(KINDS)],
            "created_by_name": name,
            **identity,
        }
        for container in CONTAINERS:
            yield {
                "__name__": MEMORY,
                "job": "kubelet",
                "instance": f"node-{self.suffix % NODES}",
                "container": container,
                **identity,
            }


def generate_requests(start_s: int) -> Iterator[bytes]:
    """Yields JSON lines, day by day. A pod's last scrape is at a step, so no step sees two pods of a workload."""
    rng = random.Random(2)
    pods = [Pod(workload) for workload in range(PODS)]
    memory = [str(value) for value in MEMORY_BY_SCRAPE]
    ones = ["1"] * len(memory)

    for day in range(DAYS):
        first_ms = (start_s + day * DAY_S + SCRAPE_INTERVAL_S) * 1000
        times = [str(first_ms + n * SCRAPE_INTERVAL_S * 1000) for n in range(len(ones))]

        lines = []
        for pod in pods:
            step = 0
            while step < STEPS_PER_DAY:
                if pod.end_step <= day * STEPS_PER_DAY + step:
                    pod.end_step += rng.randrange(1, 2 * MEAN_LIFETIME_STEPS)
                    pod.suffix = rng.getrandbits(32)

                end = min(pod.end_step - day * STEPS_PER_DAY, STEPS_PER_DAY)
                scrapes = slice(step * SCRAPES_PER_STEP, end * SCRAPES_PER_STEP)
                timestamps = ",".join(times[scrapes])
                for labels in pod.series():
                    values = memory if labels["__name__"] == MEMORY else ones
                    lines.append(
                        f'{{"metric":{json.dumps(labels)},"timestamps":[{timestamps}],'
                        f'"values":[{",".join(values[scrapes])}]}}'
                    )
                step = end

            if (pod.workload + 1) % PODS_PER_REQUEST == 0:
                yield "\n".join(lines).encode()
                lines = []


def check_query(server: Server, query: str, pod_count: int, start_s: int) -> None:
    """Runs a query over all days, and fails unless each series has the memory of `pod_count` pods."""
    parameters = {
        "query": query,
        "start": start_s + STEP_S,
        "end": start_s + DAYS * DAY_S,
        "step": STEP_S,
    }
    body = server.get(f"/api/v1/query_range?{urllib.parse.urlencode(parameters)}")
    result = json.loads(body)["data"]["result"]

    at_steps = MEMORY_BY_SCRAPE[SCRAPES_PER_STEP - 1 :: SCRAPES_PER_STEP] * DAYS
    expected = [value * pod_count * len(CONTAINERS) for value in at_steps]
    actual = [[float(value) for _, value in series["values"]] for series in result]
    if not actual or any(values != expected for values in actual):
        raise SystemExit(f"wrong result of {query}")


def run(tricord: Path, directory: Path) -> None:
    """Prints the cost of each query on a restarted server."""
    start_s = (int(time.time()) // DAY_S - DAYS - 2) * DAY_S
    with start_tricord(str(tricord), directory, FLAGS) as server:
        for request in generate_requests(start_s):
            server.post("/api/v1/import", request)
        server.post("/api/v1/admin/merge")

    print(f"| Query over {DAYS} days, step 10m | Seconds | CPU-s | Peak RSS, MiB |")
    print("|---|---|---|---|")
    for query, pod_count in QUERIES.items():
        flags = [*FLAGS, "--memory-limit=1GiB"]
        with start_tricord(str(tricord), directory, flags) as server:
            started = time.perf_counter()
            cpu_before_s = server.cpu_s()
            check_query(server, query, pod_count, start_s)
            print(
                f"| `{query}` | {time.perf_counter() - started:.1f} "
                f"| {server.cpu_s() - cpu_before_s:.1f} | {server.peak_mib():.0f} |"
            )
