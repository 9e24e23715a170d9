// Sorts, counts and filters scrape targets. Their search text is prepared once, so that a keystroke only scans strings.

import { quote, quoteLabelName } from "../../lib/escape";
import { type Labels, labelsKey } from "../../lib/format";

export const HEALTH_FILTERS = ["all", "down", "up", "unknown", "dropped"] as const;
export type HealthFilter = (typeof HEALTH_FILTERS)[number];
export type TargetHealth = Exclude<HealthFilter, "all">;

export interface DroppedTarget {
  scrapePool: string;
  discoveredLabels: Labels;
}

export interface ActiveTarget extends DroppedTarget {
  labels: Labels;
  scrapeUrl: string;
  health: Exclude<TargetHealth, "dropped">;
  lastError: string;
  lastScrape: string;
  lastScrapeDuration: number;
  lastSamplesScraped: number;
  scrapeInterval: string;
  scrapeTimeout: string;
  scraper: string;
}

export interface TargetsData {
  activeTargets: ActiveTarget[];
  droppedTargets: DroppedTarget[];
  /** Has an entry for every pool. */
  droppedTargetCounts: Record<string, number>;
}

export interface TargetRow extends DroppedTarget {
  key: string;
  searchText: string;
  health: TargetHealth;
  /** The scrape URL, or the address of a dropped target. */
  endpoint: string;
  active?: ActiveTarget;
}

export type PoolRow = { name: string } & Record<TargetHealth, number>;

const HEALTH_ORDER: readonly TargetHealth[] = ["down", "unknown", "up"];

export function labelPairs(labels: Labels): string[] {
  return Object.entries(labels).map(([name, value]) => `${name}=${value}`);
}

function toActiveRow(active: ActiveTarget): TargetRow {
  const { scrapePool, discoveredLabels, health, labels, scrapeUrl, lastError, scraper } = active;
  const key = `${scrapePool} ${scrapeUrl} ${labelsKey(labels)}`;
  const searchText = [scrapePool, scrapeUrl, lastError, scraper, ...labelPairs(labels)]
    .join("\n")
    .toLowerCase();
  return { key, searchText, scrapePool, discoveredLabels, health, endpoint: scrapeUrl, active };
}

function toDroppedRow(target: DroppedTarget, index: number): TargetRow {
  const { scrapePool, discoveredLabels } = target;
  const endpoint = discoveredLabels.__address__ ?? "";
  const searchText = [scrapePool, ...labelPairs(discoveredLabels)].join("\n").toLowerCase();
  // All discovered labels would make the key too long for a URL.
  return { ...target, key: `${scrapePool} ${endpoint} ${index}`, searchText, health: "dropped", endpoint };
}

/** Lists unhealthy targets first, and otherwise keeps the server's order. */
export function toTargetRows({ activeTargets, droppedTargets }: TargetsData): TargetRow[] {
  const active = activeTargets.map(toActiveRow);
  active.sort((a, b) => HEALTH_ORDER.indexOf(a.health) - HEALTH_ORDER.indexOf(b.health));
  return [...active, ...droppedTargets.map(toDroppedRow)];
}

/** Counts the targets of each pool. Pools with the most targets down come first. */
export function toPoolRows({ activeTargets, droppedTargetCounts }: TargetsData): PoolRow[] {
  const pools = new Map<string, PoolRow>();
  for (const [name, dropped] of Object.entries(droppedTargetCounts)) {
    pools.set(name, { name, up: 0, down: 0, unknown: 0, dropped });
  }
  for (const { scrapePool, health } of activeTargets) {
    const pool = pools.get(scrapePool);
    if (pool) pool[health]++;
  }
  return [...pools.values()].sort((a, b) => b.down - a.down);
}

/** Returns the rows that have `health`, belong to `pool` unless it is empty, and contain every word of `text`. */
export function filterTargets(
  rows: readonly TargetRow[],
  text: string,
  health: HealthFilter,
  pool: string,
): TargetRow[] {
  const words = text.toLowerCase().split(/\s+/);
  return rows.filter(
    (row) =>
      (health === "all" || row.health === health) &&
      (!pool || row.scrapePool === pool) &&
      words.every((word) => row.searchText.includes(word)),
  );
}

/** Returns the query for the `up` series of a target. */
export function upQuery(labels: Labels): string {
  const matchers = Object.entries(labels).map(([name, value]) => `${quoteLabelName(name)}=${quote(value)}`);
  return `up{${matchers.join(", ")}}`;
}
