// Tests the selection of clusters.

import assert from "node:assert/strict";
import { test } from "node:test";
import { describeClusters, parseClusters, toggleCluster } from "./clusters";

test("equivalent URL parameters give the same selection", () => {
  for (const text of ["eu,us", "us,eu", " us , eu,,us,"]) assert.deepEqual(parseClusters(text), ["eu", "us"]);
  for (const text of ["", ",", " "]) assert.deepEqual(parseClusters(text), []);
});

test("toggling starts from one cluster and returns to all clusters", () => {
  let selected: string[] = [];
  const summaries = ["us", "eu", "asia", "us", "eu", "asia"].map((name) => {
    selected = toggleCluster(selected, name);
    return describeClusters(selected);
  });
  assert.deepEqual(summaries, ["us", "eu, us", "3 clusters", "asia, eu", "asia", "All clusters"]);
});
