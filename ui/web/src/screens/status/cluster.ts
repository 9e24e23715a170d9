// The order in which the cluster status shows shards and nodes.

import type { NodeView, ShardState, ShardView } from "../../api/generated";
import type { Tone } from "../../components/status";

/** From worst to best. */
export const SHARD_STATES = {
  down: { label: "Down", tone: "error" },
  "no primary": { label: "No primary", tone: "error" },
  "read-only": { label: "Read-only", tone: "error" },
  degraded: { label: "Degraded", tone: "warning" },
  moving: { label: "Moving", tone: "accent" },
  ok: { label: "Healthy", tone: "ok" },
} as const satisfies Record<ShardState | "moving", { label: string; tone: Tone }>;

export type DisplayedShardState = keyof typeof SHARD_STATES;

export function shardState({ state, todo }: ShardView): DisplayedShardState {
  return state === "ok" && todo.length > 0 ? "moving" : state;
}

/** Groups shards by state, worst first. Within a state, shards with a joining replica come first. */
export function groupShards(
  shards: readonly ShardView[],
): { state: DisplayedShardState; shards: ShardView[] }[] {
  const sorted = shards.toSorted((a, b) => b.joining.length - a.joining.length);
  return (Object.keys(SHARD_STATES) as DisplayedShardState[])
    .map((state) => ({ state, shards: sorted.filter((shard) => shardState(shard) === state) }))
    .filter((group) => group.shards.length > 0);
}

/** Returns the data nodes: unreachable ones first, then demoted and draining ones. */
export function listDataNodes(nodes: readonly NodeView[]): NodeView[] {
  const rank = ({ alive, draining, demotion }: NodeView): number =>
    alive ? (draining || demotion ? 1 : 2) : 0;
  return nodes.filter(({ stores }) => stores).sort((a, b) => rank(a) - rank(b) || a.id - b.id);
}
