// Builds requests for `/api/v1/correlate`, and groups and filters its results. Times are Unix seconds.

import type { Labels } from "../lib/format";
import type { TimeRange } from "../lib/time";
import type { Params } from "../state/url";
import type { ApiRequest } from "./client";
import type { RelatedExample, RelatedQuery, Relation, ResourceIdentity, ServiceId } from "./generated";
import { serviceLabels } from "./serviceId";

/** An example that is a log line or a span, rather than a metric name. */
export type TimedExample = Extract<RelatedExample, { time: number }>;

export interface NeighborGroup {
  relation: Relation;
  target: string;
  neighbors: RelatedQuery[];
}

export function correlateRequest(params: Params): ApiRequest {
  return { path: "/api/v1/correlate", params };
}

/** Returns the parameters that make a service the starting point. */
export function serviceOriginParams(id: ServiceId): Params {
  return { series: JSON.stringify(serviceLabels(id)), environment: id.environment };
}

/** Returns the `time` and `window` parameters that cover a period. */
export function correlatePeriodParams({ startMs, endMs }: TimeRange): { time: number; window: string } {
  return { time: (startMs + endMs) / 2000, window: `${(endMs - startMs) / 2000}s` };
}

/** Groups the neighbors of each target, in the server's order. */
export function groupNeighbors(neighbors: readonly RelatedQuery[]): NeighborGroup[] {
  const groups = new Map<string, NeighborGroup>();
  for (const neighbor of neighbors) {
    const { relation, target } = neighbor;
    const group = groups.get(`${relation}/${target}`) ?? { relation, target, neighbors: [] };
    group.neighbors.push(neighbor);
    groups.set(`${relation}/${target}`, group);
  }
  return [...groups.values()];
}

/** Returns example log lines, then spans. Only the closest relation counts, so no record appears twice. */
export function selectExamples(neighbors: readonly RelatedQuery[]): TimedExample[] {
  return ["logs", "traces"].flatMap((signal) => {
    const candidates = neighbors.filter((neighbor) => neighbor.signal === signal && neighbor.examples);
    return candidates
      .filter(({ relation }) => relation === candidates[0]?.relation)
      .flatMap(({ examples = [] }) => examples.filter((example) => "time" in example));
  });
}

/** Returns the fields that all resources share. */
export function commonFields([first = {}, ...others]: readonly Labels[]): Labels {
  return Object.fromEntries(
    Object.entries(first).filter(([name, value]) => others.every((other) => other[name] === value)),
  );
}

/** Returns the service of the resources, if they all belong to the same one. */
export function commonService(resources: readonly ResourceIdentity[]): ServiceId | undefined {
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
