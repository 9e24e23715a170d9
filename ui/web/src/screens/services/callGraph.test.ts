// Tests the join of the service map with the entities.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Entity, EntityId, MapEdge } from "../../api/generated";
import { joinEntities, type ServiceGraph } from "./callGraph";

/** Joins a service whose databases have the names `nodes` on the map, and the names `peers` as entities. */
function join(nodes: readonly string[], peers: readonly string[]): ServiceGraph {
  const targets = peers.map((name): EntityId => ({ kind: "database", name }));
  const empty = { signals: [], metrics: [], relations: [] };
  const cart: Entity = {
    ...empty,
    kind: "service",
    name: "cart",
    relations: targets.map((target) => ({ relation: "calls", target })),
    time_spent: targets.map((target) => ({ target, seconds: 1, calls: 4 })),
  };

  const map: ServiceGraph = {
    services: nodes.map((service) => ({ service, kind: "database" })),
    edges: nodes.map((service) => ({ client: { service: "cart" }, server: { service } }) as MapEdge),
  };
  return joinEntities(map, [cart, ...targets.map((target) => ({ ...empty, ...target }))]);
}

test("a node stands for the system with its name", () => {
  const peers = (nodes: string[], names: string[]): unknown[] =>
    join(nodes, names).services.map(({ peer }) => peer?.name);

  assert.deepEqual(peers(["redis:6379", "postgres"], ["postgres", "redis:6379"]), ["redis:6379", "postgres"]);
  assert.deepEqual(peers(["shop"], ["primary", "replica"]), [undefined]);
});

test("the latency of an edge is the time per call", () => {
  assert.equal(join(["postgres"], ["postgres"]).edges[0]?.meanSeconds, 0.25);
});
