// The response of `/api/v1/correlate`. Times are Unix seconds.

import type { ServiceChange, ServiceId, Signal, SuggestedQuery } from "../api/catalog";
import type { Labels } from "../lib/format";
import type { SourceLink } from "../screens/trace/analysis";

export type Relation = "id" | "trace" | "instance" | "pod" | "service" | "node" | "callee" | "caller";

interface RecordExample {
  time: number;
  service: string;
  source_links?: SourceLink[];
}

export interface LogExample extends RecordExample {
  level: string;
  line: string;
  trace_id?: string;
}

export interface SpanExample extends RecordExample {
  name: string;
  trace_id: string;
  span_id: string;
  duration_ms: number;
  error?: string;
}

export interface Neighbor extends SuggestedQuery {
  relation: Relation;
  target: string;
  signal: Signal;
  count: number;
  errors?: number;
  examples?: (LogExample | SpanExample | { name: string })[];
}

export interface CorrelateReport {
  window: { start: number; end: number };
  resources: Labels[];
  neighbors: Neighbor[];
  alerts: { relation: Relation; target: string; labels: Labels }[];
  changes: ServiceChange[];
}

export interface NeighborGroup {
  relation: Relation;
  target: string;
  neighbors: Neighbor[];
}

/** Groups the neighbors of each target, in the server's order. */
export function groupNeighbors(neighbors: readonly Neighbor[]): NeighborGroup[] {
  const groups = new Map<string, NeighborGroup>();
  for (const neighbor of neighbors) {
    const { relation, target } = neighbor;
    const group = groups.get(`${relation}/${target}`) ?? { relation, target, neighbors: [] };
    group.neighbors.push(neighbor);
    groups.set(`${relation}/${target}`, group);
  }
  return [...groups.values()];
}

/** Returns the examples of the closest relation that has any, so that a record does not appear twice. */
export function selectExamples(neighbors: readonly Neighbor[], signal: Signal): (LogExample | SpanExample)[] {
  const candidates = neighbors.filter((neighbor) => neighbor.signal === signal && neighbor.examples);
  return candidates
    .filter(({ relation }) => relation === candidates[0]?.relation)
    .flatMap(({ examples = [] }) => examples.filter((example) => "time" in example));
}

/** Returns the fields that all resources share. */
export function commonFields([first = {}, ...others]: readonly Labels[]): Labels {
  return Object.fromEntries(
    Object.entries(first).filter(([name, value]) => others.every((other) => other[name] === value)),
  );
}

/** Returns the service of the resources, if they all belong to the same one. */
export function commonService(resources: readonly Labels[]): ServiceId | undefined {
  const { service, namespace, environment } = commonFields(resources);
  return service ? { service, namespace, environment } : undefined;
}

/** Returns the choices that the server lists if a starting point matches several environments. */
export function parseEnvironmentChoices(message: string): string[] {
  const list = /set environment to one of (\[.*\])$/.exec(message)?.[1];
  try {
    return JSON.parse(list ?? "[]");
  } catch {
    return [];
  }
}
