// The figures of a node_exporter host that do not indicate its health, and so are not in the entity definitions.

import type { Entity } from "../../api/generated";
import type { VectorData } from "../../api/series";
import type { Fact } from "../../components/FactList";
import { quote, quoteLabelName } from "../../lib/escape";
import { formatBytes, type Labels, NO_VALUE } from "../../lib/format";
import { formatElapsed } from "../../lib/time";
import { findSelectors } from "../../query/promql";
import type { ChartedMetric } from "./MetricCharts";

/** The traffic of these devices stays on the host, or is also counted on a physical device. */
const VIRTUAL_DISKS = "(loop|z?ram|dm-|md).*";
const VIRTUAL_INTERFACES = "lo|(veth|docker|br-|virbr|cni|cali|flannel|lxc|ifb|bond).*";

/** The charts with these titles come first. */
const CHART_ORDER = [
  "CPU utilization",
  "load average",
  "memory utilization",
  "disk utilization",
  "disk I/O",
  "network throughput",
];

/** Returns the labels that all series of a host have. The list is empty if the host has no node_exporter. */
export function findHostLabels({ kind, metrics }: Entity): [name: string, value: string][] {
  const selectors = kind === "host" ? metrics.flatMap(({ query }) => findSelectors(query)) : [];
  const labels = Object.entries(selectors.find(({ name }) => name.startsWith("node_"))?.labels ?? {});
  return labels.filter(([name]) => name !== "__name__");
}

/** Returns the label matchers that select the series of a host, unless it has no node_exporter. */
export function findHostMatchers(entity: Entity): string | undefined {
  const matchers = findHostLabels(entity).map(([name, value]) => `${quoteLabelName(name)}=${quote(value)}`);
  return matchers.join(", ") || undefined;
}

/** Returns a query that has one named series for each of `queries`. */
function combine(queries: Record<string, string>): string {
  return Object.entries(queries)
    .map(([name, query]) => `label_replace(sum(${query}), "series", "${name}", "", "")`)
    .join(" or ");
}

/** Adds the load, the disk I/O, the network throughput and the disk space to the health metrics of a host. */
export function addHostMetrics(
  metrics: readonly ChartedMetric[],
  matchers: string,
  info: VectorData | undefined,
): ChartedMetric[] {
  const load = (minutes: number): string => `node_load${minutes}{${matchers}}`;
  const rate = (name: string, omitted: string): string =>
    `irate(node_${name}_bytes_total{device!~"${omitted}", ${matchers}}[3m])`;

  const added: ChartedMetric[] = [
    {
      title: "load average",
      role: "usage",
      query: combine({ "1 min": load(1), "5 min": load(5), "15 min": load(15) }),
    },
    {
      title: "disk I/O",
      role: "usage",
      unit: "bytes_per_second",
      query: combine({
        Read: rate("disk_read", VIRTUAL_DISKS),
        Written: rate("disk_written", VIRTUAL_DISKS),
      }),
    },
    {
      title: "network throughput",
      role: "usage",
      unit: "bytes_per_second",
      query: combine({
        Received: rate("network_receive", VIRTUAL_INTERFACES),
        Sent: rate("network_transmit", VIRTUAL_INTERFACES),
      }),
    },
  ];

  const describeSeries = (labels: Labels): string | undefined => describeFilesystem(info, labels);
  const all = [...metrics, ...added].map((metric) =>
    metric.title === "disk utilization" ? { ...metric, describeSeries } : metric,
  );
  const first = CHART_ORDER.flatMap((title) => all.find((metric) => metric.title === title) ?? []);
  return [...first, ...metrics.filter(({ title }) => !CHART_ORDER.includes(title))];
}

/** Returns the query for `describeHost`. The number of CPUs is its only series without a name. */
export function hostInfoQuery(matchers: string): string {
  const names =
    "node_(uname_info|os_info|boot_time_seconds|memory_MemTotal_bytes|filesystem_(avail|size)_bytes)";
  return `{__name__=~"${names}", ${matchers}} or count(node_cpu_seconds_total{mode="idle", ${matchers}})`;
}

/** Returns the mount point and the space of the filesystem that `labels` identify, if any. */
function describeFilesystem(info: VectorData | undefined, { mountpoint }: Labels): string | undefined {
  if (!mountpoint) return undefined;

  const read = (name: string): string | undefined =>
    info?.result.find(({ metric }) => metric.__name__ === name && metric.mountpoint === mountpoint)?.value[1];
  const available = read("node_filesystem_avail_bytes");
  const size = read("node_filesystem_size_bytes");
  if (!available || !size) return mountpoint;
  return `${formatBytes(Number(available))} of ${formatBytes(Number(size))} available on ${mountpoint}`;
}

export function describeHost(info: VectorData | undefined): { nodeName?: string; facts: Fact[] } {
  const find = (name?: string): VectorData["result"][number] | undefined =>
    info?.result.find(({ metric }) => metric.__name__ === name);
  const uname: Labels = find("node_uname_info")?.metric ?? {};
  const system = find("node_os_info")?.metric.pretty_name ?? uname.sysname;
  const memory = find("node_memory_MemTotal_bytes")?.value[1];
  const boot = find("node_boot_time_seconds")?.value;

  const facts = [
    { label: "Operating system", value: system ?? NO_VALUE, detail: uname.release },
    { label: "CPUs", value: find()?.value[1] ?? NO_VALUE, detail: uname.machine },
    { label: "Memory", value: memory ? formatBytes(Number(memory)) : NO_VALUE },
    { label: "Uptime", value: boot ? formatElapsed((boot[0] - Number(boot[1])) * 1000) : NO_VALUE },
  ];
  return { nodeName: uname.nodename, facts };
}
