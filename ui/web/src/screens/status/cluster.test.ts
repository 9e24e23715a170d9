// Tests of the order of shards and nodes.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeView, ShardView } from "../../api/generated";
import { groupShards, listDataNodes } from "./cluster";

test("shards are grouped worst first, and a healthy shard with pending steps is moving", () => {
  const changes: Partial<ShardView>[] = [
    {},
    { todo: ["waiting for node 4"] },
    { todo: ["node 4 is catching up"], joining: [4] },
    { state: "degraded", todo: ["node 2 is down"] },
    { state: "down" },
  ];
  const shards = changes.map(
    (change, shard): ShardView => ({
      shard,
      state: "ok",
      primary: 1,
      in_sync: [1],
      joining: [],
      waiting: [],
      leaving: [],
      epoch: 1,
      lag: {},
      arrived_bytes: {},
      snapshots: {},
      series: 0,
      todo: [],
      ...change,
    }),
  );
  assert.deepEqual(
    groupShards(shards).map((group) => `${group.state}: ${group.shards.map(({ shard }) => shard)}`),
    ["down: 4", "degraded: 3", "moving: 2,1", "ok: 0"],
  );
});

test("unreachable and draining data nodes come first", () => {
  const nodes = [{}, { draining: true }, { alive: false }, { stores: false }].map(
    (change, id) => ({ id, alive: true, draining: false, stores: true, ...change }) as NodeView,
  );
  assert.deepEqual(
    listDataNodes(nodes).map(({ id }) => id),
    [2, 1, 0],
  );
});
