// Selects the part of the service map to draw, and lays it out from left to right.

import { Graph, layout } from "@dagrejs/dagre";
import type { ServiceId } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import type { CallEdge, ServiceGraph } from "../services/callGraph";

/** Larger graphs are unreadable, and take too long to lay out. */
export const MAX_NODES = 50;
export const MAX_EDGES = 150;
export const NODE_SIZE = { width: 176, height: 64 };
const LABEL_SIZE = { width: 56, height: 32 };
/** The places to try for the label of an edge, as fractions of its curve. */
const LABEL_FRACTIONS = [0.5, 0.65, 0.35, 0.75, 0.25];

export interface Point {
  x: number;
  y: number;
}

export interface MapLayout {
  width: number;
  height: number;
  /** The centers of the nodes by `serviceKey`. */
  nodes: Map<string, Point>;
  /** The points at which each edge crosses a column of nodes, by `edgeKey`. */
  crossings: Map<string, Point[]>;
}

export function edgeKey({ client, server, connection_type }: CallEdge): string {
  return `${serviceKey(client)}${serviceKey(server)}${connection_type ?? ""}`;
}

/** Returns at most `limit` edges, preferring those with errors and then the busiest. */
export function selectEdges(edges: readonly CallEdge[], limit: number): CallEdge[] {
  return [...edges]
    .sort((a, b) => (b.errors ?? 0) - (a.errors ?? 0) || (b.requests ?? 0) - (a.requests ?? 0))
    .slice(0, limit);
}

/** Returns a service with its callers and callees, and the number of calls that did not fit. */
export function selectNeighborhood(map: ServiceGraph, center: ServiceId): ServiceGraph & { omitted: number } {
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
export function layOut({ services, edges }: ServiceGraph): MapLayout {
  const graph = new Graph({ multigraph: true });
  // A large map is scaled down to fit, so tighter spacing keeps its text readable.
  const spacing = services.length > 20 ? { nodesep: 8, edgesep: 6 } : { nodesep: 36, edgesep: 24 };
  graph.setGraph({ rankdir: "LR", ranksep: 96, ...spacing });
  const keys = services.map(serviceKey).sort();
  for (const key of keys) graph.setNode(key, { ...NODE_SIZE });
  const ends = edges
    .map((edge) => ({ v: serviceKey(edge.client), w: serviceKey(edge.server), name: edgeKey(edge) }))
    .filter(({ v, w }) => v !== w)
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const edge of ends) graph.setEdge(edge, {});
  layout(graph);
  const crossings = ends.map((edge) => {
    // Dagre's inner points alternate between the gaps and the columns.
    const points: Point[] = graph.edge(edge).points.slice(1, -1);
    return [edge.name, points.filter((_, index) => index % 2 === 1)] as const;
  });
  const nodes = new Map<string, Point>(keys.map((key) => [key, graph.node(key)]));
  // Dagre's own height leaves out the edges that pass above or below all nodes.
  const points = [...nodes.values(), ...crossings.flatMap(([, route]) => route)];
  const top = Math.min(...points.map(({ y }) => y)) - NODE_SIZE.height / 2;
  for (const point of points) point.y -= top;
  const height = Math.max(...points.map(({ y }) => y)) + NODE_SIZE.height / 2;
  return { width: graph.graph().width, height, nodes, crossings: new Map(crossings) };
}

export interface EdgeRoute {
  edge: CallEdge;
  /** An SVG path. */
  path: string;
  label: Point;
}

/** Returns the paths of the edges, with labels that avoid each other if possible. */
export function routeEdges(edges: readonly CallEdge[], mapLayout: MapLayout): EdgeRoute[] {
  const routes: EdgeRoute[] = [];
  const isFree = ({ x, y }: Point): boolean =>
    routes.every(
      ({ label }) => Math.abs(label.x - x) > LABEL_SIZE.width || Math.abs(label.y - y) > LABEL_SIZE.height,
    );
  for (const edge of [...edges].sort((a, b) => (edgeKey(a) < edgeKey(b) ? -1 : 1))) {
    const [from, to] = [edge.client, edge.server].map((id) => mapLayout.nodes.get(serviceKey(id)));
    if (!from || !to) continue;
    // An edge that is newer than the layout has no crossings, and runs directly.
    const { path, labels } =
      from === to ? traceLoop(from) : traceEdge(from, to, mapLayout.crossings.get(edgeKey(edge)));
    routes.push({ edge, path, label: labels.find(isFree) ?? labels[0] ?? from });
  }
  return routes;
}

interface EdgeShape {
  path: string;
  /** The possible places of the label, best first. */
  labels: Point[];
}

function traceLoop(center: Point): EdgeShape {
  const [x, y] = [center.x + NODE_SIZE.width / 4, center.y - NODE_SIZE.height / 2];
  return { path: `M${x},${y}c0,-20 24,-20 24,0`, labels: [{ x: x - 32, y: y - 10 }] };
}

/** Runs straight through the columns of nodes, and curves in the gaps between them. */
function traceEdge(from: Point, to: Point, crossings: readonly Point[] = []): EdgeShape {
  const side = (to.x < from.x ? -1 : 1) * (NODE_SIZE.width / 2);
  let start = { x: from.x + side, y: from.y };
  let path = `M${start.x},${start.y}`;
  const labels = [...crossings];
  for (const point of [...crossings, to]) {
    const end = { x: point.x - side, y: point.y };
    const middleX = (start.x + end.x) / 2;
    path += `C${middleX},${start.y} ${middleX},${end.y} ${end.x},${end.y}${point === to ? "" : `h${2 * side}`}`;
    for (const t of LABEL_FRACTIONS) {
      const x = bezier(t, start.x, middleX, middleX, end.x);
      labels.push({ x, y: bezier(t, start.y, start.y, end.y, end.y) });
    }
    start = { x: point.x + side, y: point.y };
  }
  return { path, labels };
}

function bezier(t: number, a: number, b: number, c: number, d: number): number {
  return (1 - t) ** 3 * a + 3 * (1 - t) ** 2 * t * b + 3 * (1 - t) * t ** 2 * c + t ** 3 * d;
}
