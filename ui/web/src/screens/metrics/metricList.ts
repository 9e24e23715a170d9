// Combines the names, the metadata and the cardinality of metrics for the metric browser.

export type MetricMetadata = Record<string, { type: string; help: string }[]>;

export interface MetricInfo {
  name: string;
  /** The declared type, the type that the name implies, or an empty string. */
  type: string;
  help: string;
  series?: number;
}

export function listMetrics(
  names: readonly string[],
  metadata: MetricMetadata,
  counts: readonly { name: string; value: number }[],
): MetricInfo[] {
  const [known, families] = [new Set(names), new Map(Object.entries(metadata))];
  const seriesCounts = new Map(counts.map(({ name, value }) => [name, value]));
  return names.map((name) => {
    const family = name.replace(/_(bucket|sum|count|total)$/, "");
    const { type = "unknown", help = "" } = (families.get(name) ?? families.get(family))?.[0] ?? {};
    const isHistogram = family !== name && known.has(`${family}_bucket`);
    const impliedType = name.endsWith("_total") ? "counter" : isHistogram ? "histogram" : "";
    return { name, type: type === "unknown" ? impliedType : type, help, series: seriesCounts.get(name) };
  });
}

/** Returns the metrics that contain every word. Matches in the name come before those that need the type or the help. */
export function searchMetrics(metrics: readonly MetricInfo[], search: string): MetricInfo[] {
  const words = search.toLowerCase().split(/\s+/);
  const [byName, byDescription]: [MetricInfo[], MetricInfo[]] = [[], []];
  for (const metric of metrics) {
    const [name, description] = [metric.name.toLowerCase(), `${metric.type} ${metric.help}`.toLowerCase()];
    if (words.every((word) => name.includes(word))) byName.push(metric);
    else if (words.every((word) => name.includes(word) || description.includes(word)))
      byDescription.push(metric);
  }
  return [...byName, ...byDescription];
}
