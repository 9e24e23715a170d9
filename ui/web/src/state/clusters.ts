// The selection of federated clusters. The URL and the server's API both write it as names joined by commas. An empty
// selection means all clusters.

const MAX_SUMMARY_LENGTH = 10;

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
  const names = selected.join(", ");
  return selected.length === 1 || names.length <= MAX_SUMMARY_LENGTH ? names : `${selected.length} clusters`;
}
