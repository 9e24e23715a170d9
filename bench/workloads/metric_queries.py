"""Dashboard queries of the simulated hosts. VictoriaMetrics receives the same requests as Tricord."""

import json
import math
import statistics
from collections.abc import Callable
from dataclasses import dataclass

from bench.workloads.event_queries import parse_items, sum_samples
from bench.workloads.queries import Call, Query

# VictoriaMetrics does not extrapolate rates, and includes the sample before a range.
VALUE_TOLERANCE = 0.02
# An instant ranking averages only five rates, so they differ more.
RANKING_TOLERANCE = 0.05

MODES = "sum by (mode) (rate(node_cpu_seconds_total[5m]))"
BUSY_CPU = 'avg by (instance) (rate(node_cpu_seconds_total{mode!="idle"}[5m]))'
LATENCY = "histogram_quantile(0.99, sum by (le, handler) (rate(http_request_duration_seconds_bucket[5m])))"
TRAFFIC = "rate(node_network_receive_bytes_total[5m])"
MEMORY = "1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes"
ONE_SERIES = 'rate(node_network_receive_bytes_total{instance="host-00003:9100",device="eth0"}[5m])'
DISKS = 'sum by (device) (rate(node_disk_written_bytes_total{device=~"nvme.*",instance=~"host-0000[0-9]:9100"}[5m]))'


@dataclass
class SeriesMeans:
    """The sorted means of a result's series. Empty results are never equal, because every query has data."""

    means: list[float]
    tolerance: float = VALUE_TOLERANCE

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, SeriesMeans) or len(self.means) != len(other.means):
            return False
        return bool(self.means) and all(
            math.isclose(own, peer, rel_tol=self.tolerance)
            for own, peer in zip(self.means, other.means)
        )


def parse_means(body: bytes) -> SeriesMeans:
    means = []
    for series in parse_items(body):
        samples = series.get("values") or [series["value"]]
        means.append(statistics.fmean(float(value) for _, value in samples))
    return SeriesMeans(sorted(means))


def parse_overall_mean(body: bytes) -> SeriesMeans:
    """Reduces a ranking, whose members depend on small differences between the rates."""
    count, total = sum_samples(body)
    return SeriesMeans([total / count] if count else [], RANKING_TOLERANCE)


def parse_list(body: bytes) -> list[str]:
    """Omits the names of span metrics, which only Tricord derives."""
    items = (json.dumps(item, sort_keys=True) for item in parse_items(body))
    return sorted(item for item in items if not item.startswith('"traces_'))


def build_metric_queries(start_s: int, end_s: int) -> list[Query]:
    def query(name: str, call: Call) -> Query:
        return Query(name, call, call)

    def instant(
        name: str, promql: str, parse: Callable[[bytes], object] = parse_means
    ) -> Query:
        parameters = {"query": promql, "time": end_s}
        return query(name, Call("/api/v1/query", parameters, parse))

    def graph(
        name: str,
        promql: str,
        hours: int,
        step_s: int,
        parse: Callable[[bytes], object] = parse_means,
    ) -> Query:
        # The servers compute different rates from the first samples of a series.
        first_s = max(start_s + 300, end_s - hours * 3600)
        parameters = {"query": promql, "start": first_s, "end": end_s, "step": step_s}
        return query(name, Call("/api/v1/query_range", parameters, parse))

    def listing(name: str, path: str, selector: str = "") -> Query:
        matchers = {"match[]": selector} if selector else {}
        parameters = {"start": start_s, "end": end_s} | matchers
        return query(name, Call(f"/api/v1/{path}", parameters, parse_list))

    top_hosts = f"topk(5, sum by (instance) ({TRAFFIC}))"
    return [
        instant("CPU by mode, instant", MODES),
        graph("CPU by mode, 1 h", MODES, 1, 15),
        graph("CPU by mode, 6 h", MODES, 6, 60),
        graph("Busy CPU by host", BUSY_CPU, 6, 60),
        graph("p99 request latency, 1 h", LATENCY, 1, 15),
        graph("p99 request latency, 6 h", LATENCY, 6, 60),
        instant("Five busiest links", f"topk(5, {TRAFFIC})", parse_overall_mean),
        graph("Five busiest hosts", top_hosts, 1, 30, parse_overall_mean),
        instant("Count of series by name regex", 'count({__name__=~"node_.*"})'),
        instant(
            "Count of all series by name",
            'count by (__name__) ({__name__=~".+", __name__!~"traces_.*"})',
        ),
        graph(
            "p95 over 30 minutes", "quantile_over_time(0.95, node_load1[30m])", 6, 60
        ),
        instant("Maximum over 6 h", "max_over_time(node_disk_io_now[6h])"),
        graph("Memory utilization", MEMORY, 6, 60),
        graph("One series", ONE_SERIES, 6, 15),
        graph("One metric of all hosts", "node_load1", 6, 60),
        graph("All metrics of one host", '{instance="host-00003:9100"}', 6, 60),
        graph("Sum with regex matchers", DISKS, 1, 15),
        listing("Values of `instance`", "label/instance/values"),
        listing("Values of `__name__`", "label/__name__/values"),
        listing("Series of a metric", "series", "node_cpu_seconds_total"),
    ]
