// Tests the order, the counts and the filter of scrape targets.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type ActiveTarget,
  filterTargets,
  type HealthFilter,
  type TargetsData,
  toPoolRows,
  toTargetRows,
  upQuery,
} from "./targets";

function target(scrapePool: string, instance: string, health: ActiveTarget["health"]): ActiveTarget {
  return {
    scrapePool,
    health,
    labels: { instance },
    discoveredLabels: {},
    scrapeUrl: instance,
    lastError: health === "down" ? "Connection refused" : "",
    lastScrape: "",
    lastScrapeDuration: 0,
    lastSamplesScraped: 0,
    scrapeInterval: "1m",
    scrapeTimeout: "10s",
    scraper: "ingester:7300",
  };
}

const DATA: TargetsData = {
  activeTargets: [target("api", "a", "up"), target("node", "b", "unknown"), target("node", "c", "down")],
  droppedTargets: [{ scrapePool: "api", discoveredLabels: { __address__: "d", __meta_zone: "west" } }],
  droppedTargetCounts: { api: 4, empty: 0, node: 0 },
};

test("pools are counted, with unhealthy ones first", () => {
  assert.deepEqual(toPoolRows(DATA), [
    { name: "node", up: 0, down: 1, unknown: 1, dropped: 0 },
    { name: "api", up: 1, down: 0, unknown: 0, dropped: 4 },
    { name: "empty", up: 0, down: 0, unknown: 0, dropped: 0 },
  ]);
});

test("targets are filtered by text, health and pool, with unhealthy ones first", () => {
  const check = (text: string, health: HealthFilter, pool: string, expected: string): void => {
    const rows = filterTargets(toTargetRows(DATA), text, health, pool);
    assert.equal(rows.map(({ endpoint }) => endpoint).join(""), expected);
  };
  check("", "all", "", "cbad");
  check("", "all", "node", "cb");
  check("", "up", "", "a");
  check("REFUSED instance=c", "all", "", "c");
  check("zone=west", "dropped", "", "d");
});

test("the up query quotes names and values", () => {
  assert.equal(upQuery({ job: 'a"b', "k8s.pod": "c" }), 'up{job="a\\"b", "k8s.pod"="c"}');
});
