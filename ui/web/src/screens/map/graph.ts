// Selects the part of the service map to draw, and lays it out from left to right.

import { Graph, layout } from "@dagrejs/dagre";
import type { ServiceId } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import type { CallEdge, ServiceGraph } from "../services/callGraph";

/** Larger graphs are unreadable, and take too long to lay out. */
export const MAX_NODES = 50;
export const MAX_EDGES = 150;
export const NODE_SIZE = { width: 148, height: 60 };
const LABEL_HEIGHT = 16;
/** The distance of a label's center from the border of its node. */
const LABEL_OFFSET = 5;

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
  // A map is scaled down to fit, so tighter spacing keeps its text readable.
  const spacing = services.length > 20 ? { nodesep: 8, edgesep: 6 } : { nodesep: 20, edgesep: 8 };
  graph.setGraph({ rankdir: "LR", ranksep: 44, ...spacing });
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
}

export function routeEdges(edges: readonly CallEdge[], mapLayout: MapLayout): EdgeRoute[] {
  return edges.flatMap((edge) => {
    const [from, to] = [edge.client, edge.server].map((id) => mapLayout.nodes.get(serviceKey(id)));
    if (!from || !to) return [];

    // An edge that is newer than the layout has no crossings, and runs directly.
    const path = from === to ? traceLoop(from) : traceEdge(from, to, mapLayout.crossings.get(edgeKey(edge)));
    return { edge, path };
  });
}

export interface EdgeLabelPosition {
  edge: CallEdge;
  center: Point;
}

/**
 * Places a label for each call of a node on the border of the other node: on top of a callee, and below a caller.
 * The gaps between the columns are full of lines. Several calls between the same nodes are stacked.
 */
export function placeLabels(
  edges: readonly CallEdge[],
  key: string,
  { nodes }: MapLayout,
): EdgeLabelPosition[] {
  const labels: EdgeLabelPosition[] = [];

  for (const edge of edges) {
    const isIncoming = serviceKey(edge.server) === key;
    const other = nodes.get(serviceKey(isIncoming ? edge.client : edge.server));
    if (!other || (!isIncoming && serviceKey(edge.client) !== key)) continue;

    const direction = isIncoming ? 1 : -1;
    const center = { x: other.x, y: other.y + direction * (NODE_SIZE.height / 2 + LABEL_OFFSET) };
    while (labels.some((label) => label.center.x === center.x && label.center.y === center.y)) {
      center.y += direction * LABEL_HEIGHT;
    }
    labels.push({ edge, center });
  }
  return labels;
}

function traceLoop(center: Point): string {
  return `M${center.x + NODE_SIZE.width / 4},${center.y - NODE_SIZE.height / 2}c0,-20 24,-20 24,0`;
}

/** Runs straight through the columns of nodes, and curves in the gaps between them. */
function traceEdge(from: Point, to: Point, crossings: readonly Point[] = []): string {
  const side = (to.x < from.x ? -1 : 1) * (NODE_SIZE.width / 2);
  let start = { x: from.x + side, y: from.y };
  let path = `M${start.x},${start.y}`;
  for (const point of [...crossings, to]) {
    const end = { x: point.x - side, y: point.y };
    const middleX = (start.x + end.x) / 2;
    path += `C${middleX},${start.y} ${middleX},${end.y} ${end.x},${end.y}${point === to ? "" : `h${2 * side}`}`;
    start = { x: point.x + side, y: point.y };
  }
  return path;
}
