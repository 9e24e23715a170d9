// Selects the part of the service map to draw, and lays it out from left to right.

import { Graph, layout } from "@dagrejs/dagre";
import { type ServiceId, serviceKey } from "../../api/serviceId";
import type { MapEdge, ServiceMap } from "../../api/serviceMap";

/** Larger graphs are unreadable, and take too long to lay out. */
export const MAX_NODES = 50;
export const MAX_EDGES = 150;
export const NODE_SIZE = { width: 168, height: 52 };
const LABEL_SIZE = { width: 52, height: 28 };

export interface Point {
  x: number;
  y: number;
}

export interface MapLayout {
  width: number;
  height: number;
  /** The centers of the nodes by `serviceKey`. */
  nodes: Map<string, Point>;
  /** The position of the label and the bends of each edge, by `edgeKey`. */
  routes: Map<string, { label: Point; bends: Point[] }>;
}

export function edgeKey({ client, server, connection_type }: MapEdge): string {
  return `${serviceKey(client)}${serviceKey(server)}${connection_type ?? ""}`;
}

/** Returns at most `limit` edges, preferring those with errors and then the busiest. */
export function selectEdges(edges: readonly MapEdge[], limit: number): MapEdge[] {
  return [...edges].sort((a, b) => b.errors - a.errors || b.requests - a.requests).slice(0, limit);
}

/** Returns a service with its callers and callees, and the number of calls that did not fit. */
export function selectNeighborhood(map: ServiceMap, center: ServiceId): ServiceMap & { omitted: number } {
  const key = serviceKey(center);
  const all = map.edges.filter(
    ({ client, server }) => serviceKey(client) === key || serviceKey(server) === key,
  );
  const edges = selectEdges(all, MAX_NODES - 1);
  const keys = new Set([
    key,
    ...edges.flatMap(({ client, server }) => [serviceKey(client), serviceKey(server)]),
  ]);
  const services = map.services.filter((node) => keys.has(serviceKey(node)));
  return { services, edges, omitted: all.length - edges.length };
}

/** Returns the positions of a graph. They depend only on its structure, and not on its order or its traffic. */
export function layOut({ services, edges }: ServiceMap): MapLayout {
  const graph = new Graph({ multigraph: true });
  graph.setGraph({ rankdir: "LR", nodesep: 20, edgesep: 8, ranksep: 48 });
  const keys = services.map(serviceKey).sort();
  for (const key of keys) graph.setNode(key, { ...NODE_SIZE });
  const ends = edges
    .map((edge) => ({ v: serviceKey(edge.client), w: serviceKey(edge.server), name: edgeKey(edge) }))
    .filter(({ v, w }) => v !== w)
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const edge of ends) graph.setEdge(edge, { ...LABEL_SIZE, labelpos: "c" });
  layout(graph);
  const routes = ends.map((edge) => {
    const { x, y, points } = graph.edge(edge);
    return [edge.name, { label: { x, y }, bends: points.slice(1, -1) }] as const;
  });
  const { width, height } = graph.graph();
  return {
    width,
    height,
    nodes: new Map(keys.map((key) => [key, graph.node(key)])),
    routes: new Map(routes),
  };
}

/** Returns the SVG path of an edge and the position of its label. An edge that is newer than the layout is direct. */
export function routeEdge(
  edge: MapEdge,
  { nodes, routes }: MapLayout,
): { path: string; label: Point } | undefined {
  const [from, to] = [nodes.get(serviceKey(edge.client)), nodes.get(serviceKey(edge.server))];
  if (!from || !to) return undefined;
  if (from === to) {
    const [x, y] = [from.x + NODE_SIZE.width / 4, from.y - NODE_SIZE.height / 2];
    return { path: `M${x},${y}c0,-20 24,-20 24,0`, label: { x: x - 32, y: y - 10 } };
  }
  const side = (to.x < from.x ? -1 : 1) * (NODE_SIZE.width / 2);
  const middle = { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 };
  const { label = middle, bends = [] } = routes.get(edgeKey(edge)) ?? {};
  let previous = { x: from.x + side, y: from.y };
  let path = `M${previous.x},${previous.y}`;
  for (const point of [...bends, { x: to.x - side, y: to.y }]) {
    const x = (previous.x + point.x) / 2;
    path += `C${x},${previous.y} ${x},${point.y} ${point.x},${point.y}`;
    previous = point;
  }
  return { path, label };
}
