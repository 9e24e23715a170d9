// Tests the search for entities and the merging of their metrics.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Entity } from "../../api/generated";
import { findEntity, mergeMetrics } from "./entities";

function host(fields: Partial<Entity>): Entity {
  return { kind: "host", name: "node-a", signals: [], metrics: [], relations: [], ...fields };
}

test("an entity without an environment is found unless another matches exactly", () => {
  const find = (environment: string, ...known: (string | undefined)[]): unknown[] => {
    const entities = known.map((name) => host({ environment: name }));
    return findEntity(entities, host({ environment })).map((entity) => entity.environment);
  };

  assert.deepEqual(find("prod", undefined, "test"), [undefined]);
  assert.deepEqual(find("prod", undefined, "prod"), ["prod"]);
  assert.deepEqual(find("", "prod", "test"), ["prod", "test"]);
});

test("a merged metric has the first value and each query once", () => {
  const measured = (value: number, query: string): Entity =>
    host({ metrics: [{ title: "CPU usage", role: "usage", value, query }] });

  const merged = mergeMetrics([measured(3, "b / c"), measured(1, "a"), measured(3, "b / c")]);
  assert.deepEqual(merged, [{ title: "CPU usage", role: "usage", value: 3, query: "(a) or (b / c)" }]);
});
