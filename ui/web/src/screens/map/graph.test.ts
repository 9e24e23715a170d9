// Tests the selection and the layout of the service map.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { MapEdge } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import type { ServiceGraph } from "../services/callGraph";
import { layOut, MAX_NODES, placeLabels, routeEdges, selectNeighborhood } from "./graph";

function call(client: string, server: string, errors = 0): MapEdge {
  const stats = { requests: 10, errors, request_rate: 1, error_ratio: errors / 10 };
  return { client: { service: client }, server: { service: server }, ...stats };
}

function toMap(edges: MapEdge[]): ServiceGraph {
  const names = new Set(edges.flatMap(({ client, server }) => [client.service, server.service]));
  return { services: [...names].map((service) => ({ service, kind: "service" })), edges };
}

test("a neighborhood is bounded and keeps the failing calls", () => {
  const calls = Array.from({ length: 200 }, (_, index) => call(`caller-${index}`, "auth"));
  const map = toMap([...calls, call("auth", "db", 1), call("db", "disk", 5)]);
  const { services, omitted } = selectNeighborhood(map, { service: "auth" });
  const names = services.map(({ service }) => service);
  assert.deepEqual([names.length, omitted], [MAX_NODES, 201 - (MAX_NODES - 1)]);
  assert.deepEqual([names.includes("db"), names.includes("disk")], [true, false]);
});

test("the layout does not depend on the order of the response", () => {
  const edges = [call("a", "b"), call("a", "c"), call("c", "d"), call("d", "a")];
  assert.deepEqual(layOut(toMap([...edges].reverse())), layOut(toMap(edges)));
});

test("loops and calls that are newer than the layout have a path", () => {
  const layout = layOut(toMap([call("a", "b"), call("a", "a")]));
  const routes = routeEdges([call("a", "a"), call("b", "a")], layout);
  assert.deepEqual(
    routes.map(({ path }) => /^M[-\d.,Cc ]+$/.test(path)),
    [true, true],
  );
});

test("each call of a node has a label in its own place", () => {
  const queued: MapEdge = { ...call("a", "b"), connection_type: "messaging_system" };
  const edges = [call("a", "b"), queued, call("b", "a"), call("a", "a"), call("a", "c"), call("b", "c")];
  const labels = placeLabels(edges, serviceKey({ service: "a" }), layOut(toMap(edges)));
  assert.equal(new Set(labels.map(({ center }) => JSON.stringify(center))).size, 5);
});
