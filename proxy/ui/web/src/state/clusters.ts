// The selection of federated clusters. The URL and the server's API both write it as names joined by commas. An empty
// selection means all clusters.

export function parseClusters(text: string): string[] {
  const names = text.split(",").map((name) => name.trim());
  return [...new Set(names)].filter(Boolean).sort();
}

/** Returns the selection with `name` added, or removed if it was selected. */
export function toggleCluster(selected: readonly string[], name: string): string[] {
  return selected.includes(name) ? selected.filter((other) => other !== name) : [...selected, name].sort();
}

export function describeClusters(selected: readonly string[]): string {
  if (selected.length === 0) return "All clusters";
  return selected.length <= 2 ? selected.join(", ") : `${selected.length} clusters`;
}
