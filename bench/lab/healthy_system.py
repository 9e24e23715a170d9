"""A model of a healthy system of 100 services: its call graph, load, pods and hosts.

Times are minutes since a Monday's midnight. An array has one expected value for each minute of the run.
"""

import itertools
import math
from dataclasses import dataclass, field

import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

Array = NDArray[np.float64]

DAY = 1440
# The number of services in each tier. A service calls only later tiers.
TIERS = {"entry": 8, "api": 22, "domain": 40, "store": 30}
# The name, period, first start and duration of each batch job.
JOBS = [
    ("backup", DAY, 60, 50),
    ("invoicing", DAY, 150, 90),
    ("reindex", DAY, 240, 35),
    ("export", 60, 5, 6),
    ("cleanup", 60, 30, 3),
]
FIXED_HOSTS = 16
PODS_PER_HOST = 10
FAULT_MINUTES = 10
FAULT_ERROR_RATIO = 0.2


@dataclass(eq=False)
class Service:
    """A service, or a batch job, which serves no requests."""

    name: str
    # Requests per second, and their mean duration. The duration includes the calls.
    rate: Array
    latency_s: Array
    # The background error ratio, and the additional ratio that the injected fault causes.
    error_ratio: Array
    fault_ratio: Array
    # The standard deviation of the logarithm of durations.
    sigma: float
    # The CPU usage of all pods, and the number of pods.
    cores: Array
    replicas: Array
    is_job: bool = False
    # The calls per request to each callee.
    calls: dict["Service", float] = field(default_factory=dict)


@dataclass(eq=False)
class Pod:
    service: Service
    name: str
    version: str
    start: int
    end: int
    is_elastic: bool
    host: str = ""

    def warm_up(self, minutes: NDArray[np.int64]) -> Array:
        """Returns the factor by which cold caches raise latency and CPU usage."""
        return 1 + 0.6 * np.exp((self.start - minutes) / 1.5)


@dataclass(eq=False)
class Host:
    name: str
    start: int
    end: int
    pods: list[Pod] = field(default_factory=list)


def find_runs(is_active: NDArray[np.bool_]) -> list[list[int]]:
    """Returns the start and end of each run of true values."""
    edges = np.diff(is_active, prepend=False, append=False)
    return np.flatnonzero(edges).reshape(-1, 2).tolist()


class System:
    def __init__(self, random: Generator, length: int) -> None:
        self.random = random
        self.minutes = np.arange(length)
        self.pods: list[Pod] = []
        self.hosts = [Host(f"node-{n}", -DAY, length) for n in range(FIXED_HOSTS)]

        tiers = [
            [self.new_service(f"{tier}-{n}") for n in range(count)]
            for tier, count in TIERS.items()
        ]
        self.services = list(itertools.chain(*tiers))
        self.connect(tiers)

        for index, entry in enumerate(tiers[0]):
            entry.rate = self.entry_rate(is_office_tool=index % 3 == 2)
        for service in self.services:
            for callee, calls in service.calls.items():
                callee.rate += calls * service.rate
            self.apply_load(service)

        for job in JOBS:
            self.add_job(tiers[-1], *job)
        for service in reversed(self.services):
            for callee, calls in service.calls.items():
                service.latency_s += calls * callee.latency_s
        self.schedule_pods()

    def noise(self, deviation: float, period: int) -> Array:
        """Returns a factor around 1 that drifts to a new value in each period."""
        knots = np.arange(0, len(self.minutes) + period, period)
        values = self.random.lognormal(0, deviation, len(knots))
        return np.interp(self.minutes, knots, values)

    def new_service(self, name: str) -> Service:
        latency_s = self.random.lognormal(math.log(0.015), 0.8)
        error_ratio = self.random.choice([0, 0, 0.0001, 0.001, 0.003, 0.01])
        return Service(
            name,
            rate=np.zeros(len(self.minutes)),
            latency_s=latency_s * self.noise(0.05, 1) * self.noise(0.05, 45),
            error_ratio=error_ratio * self.noise(0.25, 10),
            fault_ratio=np.zeros(len(self.minutes)),
            sigma=self.random.uniform(0.4, 1),
            cores=np.zeros(len(self.minutes)),
            replicas=np.zeros(len(self.minutes)),
        )

    def connect(self, tiers: list[list[Service]]) -> None:
        for callers, callees in itertools.pairwise(tiers):
            for callee in callees:
                count = self.random.choice([1, 1, 2, 3])
                for caller in self.random.choice(callers, count, replace=False):
                    caller.calls[callee] = self.random.choice([0.05, 0.2, 0.5, 1, 1])

    def entry_rate(self, is_office_tool: bool) -> Array:
        """Returns the traffic of a public site, or of a tool that is nearly idle outside of office hours."""
        peak = self.random.uniform(12, 14) if is_office_tool else 17
        daylight = (1 + np.cos(2 * np.pi * (self.minutes / DAY - peak / 24))) / 2
        is_weekend = self.minutes // DAY % 7 >= 5

        if is_office_tool:
            cycle = 0.002 + daylight**5 * np.where(is_weekend, 0.05, 1)
            peak_rate = self.random.uniform(2, 15)
        else:
            weekend = np.convolve(is_weekend, np.ones(120) / 120)[: len(is_weekend)]
            cycle = (0.15 + 0.85 * daylight) * (1 - 0.3 * weekend)
            peak_rate = self.random.uniform(20, 200)
        return peak_rate * cycle * self.noise(0.04, 1) * self.noise(0.08, 60)

    def apply_load(self, service: Service) -> None:
        """Scales and deploys a service, and derives its CPU usage and latency from its load."""
        load = service.rate / max(service.rate.max(), 1)
        is_autoscaled = self.random.random() < 0.3
        minimum = self.random.choice([1, 2, 2])

        # Like Kubernetes, the autoscaler adds pods at once and removes them after a stabilization window.
        desired = np.maximum(minimum, np.ceil(4 * load * is_autoscaled))
        padded = np.pad(desired, (15, 0), mode="edge")
        replicas = np.lib.stride_tricks.sliding_window_view(padded, 15).max(1)[:-1]

        peak_cores = self.random.uniform(0.1, 0.8) * replicas.max()
        service.cores = (0.02 * replicas + peak_cores * load) * self.noise(0.08, 1)
        service.latency_s *= 1 + 0.25 * load**2

        # A service is deployed about twice a week, during office hours.
        hour = self.minutes % DAY // 60
        is_office_time = (self.minutes // DAY % 7 < 5) & (hour >= 9) & (hour < 17)
        is_deployed = is_office_time & (self.random.random(len(hour)) < 2 / (5 * 480))
        deployments = np.flatnonzero(is_deployed).tolist()

        first = len(self.pods)
        for slot in range(int(replicas.max())):
            rollouts = [minute + slot for minute in deployments]
            for start, end in find_runs(replicas > slot):
                cuts = [start, *(at for at in rollouts if start < at < end), end]
                for begin, finish in itertools.pairwise(cuts):
                    version = f"1.{sum(at <= begin for at in rollouts)}.0"
                    self.add_pod(service, version, begin, finish + 1, slot >= minimum)

        warm_up = np.zeros(len(self.minutes))
        for pod in self.pods[first:]:
            lifetime = self.minutes[max(pod.start, 0) : pod.end]
            warm_up[lifetime] += pod.warm_up(lifetime)
        service.latency_s *= warm_up / service.replicas

    def add_pod(
        self, service: Service, version: str, start: int, end: int, is_elastic: bool
    ) -> None:
        letters = "".join(self.random.choice(list("bcdfghjklmnpqrstvwxz2456789"), 14))
        name = f"{service.name}-{letters[:9]}-{letters[9:]}"
        # The first pods have been running before the simulation.
        pod = Pod(service, name, version, start or -DAY, end, is_elastic)
        self.pods.append(pod)
        service.replicas[start:end] += 1

    def add_job(
        self, stores: list[Service], name: str, period: int, first: int, duration: int
    ) -> None:
        job = self.new_service(name)
        job.is_job = True
        for start in range(first, len(self.minutes), period):
            end = start + round(duration * self.random.uniform(0.8, 1.3))
            self.add_pod(job, "1.0.0", start, end, is_elastic=True)

        job.rate = job.replicas * self.random.uniform(3, 15) * self.noise(0.1, 1)
        job.cores = job.replicas * self.random.uniform(0.5, 2)
        for store in self.random.choice(stores, 3, replace=False):
            job.calls[store] = 1
            store.rate += job.rate
            store.cores += job.replicas * self.random.uniform(0.2, 0.6)
            store.latency_s *= 1 + job.replicas * self.random.uniform(0.2, 0.7)

    def schedule_pods(self) -> None:
        """Places pods on hosts. Hosts for elastic pods start on demand, and stop 10 minutes after their last pod."""
        for pod in sorted(self.pods, key=lambda pod: pod.start):
            pool = self.hosts[FIXED_HOSTS:]
            if not pod.is_elastic:
                pool = self.hosts[:FIXED_HOSTS]
            usage = {
                host: sum(other.end > pod.start for other in host.pods)
                for host in pool
                if host.end > pod.start
            }
            free = [host for host in usage if usage[host] < PODS_PER_HOST]

            if not pod.is_elastic:
                host = min(usage, key=usage.get)
            elif free:
                host = free[0]
            else:
                host = Host(f"node-{len(self.hosts)}", pod.start - 2, pod.end)
                self.hosts.append(host)

            pod.host = host.name
            host.pods.append(pod)
            host.end = max(host.end, pod.end + 10)

    def inject_fault(self, start: int) -> Service:
        """Makes the busiest service of the third tier fail requests, which its callers pass on."""
        candidates = [item for item in self.services if item.name.startswith("domain")]
        culprit = max(candidates, key=lambda service: service.rate[start])
        culprit.fault_ratio[start : start + FAULT_MINUTES] = FAULT_ERROR_RATIO

        for service in reversed(self.services):
            for callee, calls in service.calls.items():
                passed_on = calls * callee.fault_ratio
                service.fault_ratio += (1 - service.fault_ratio) * passed_on
        return culprit
