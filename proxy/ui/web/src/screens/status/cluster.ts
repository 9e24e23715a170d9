// The response of `/api/v1/status/cluster`, and the order in which problems are shown.

import type { Tone } from "../../components/status";

export interface ClusterStatus {
  cluster_id: string;
  /** The version of the shard map. */
  version: number;
  replicas: number;
  min_insync: number;
  level: "ok" | "working" | "degraded" | "trouble";
  headline: string;
  notes: string[];
  members: MetadataMember[];
  nodes: ClusterNode[];
  processes: ClusterProcess[];
  shards: Shard[];
}

export interface MetadataMember {
  id: number;
  rpc: string;
  voter: boolean;
  leader: boolean;
  heard_age_ms: number | null;
  answers: boolean | null;
}

export interface ClusterProcess {
  role: string;
  http: string;
  zone: string;
  version: string;
  heartbeat_age_ms: number | null;
}

export interface ClusterNode extends ClusterProcess {
  id: number;
  rpc: string;
  alive: boolean;
  draining: boolean;
  stores: boolean;
  disk_used_bytes: number | null;
  disk_free_bytes: number | null;
  disk_total_bytes: number | null;
  gone_in_ms: number | null;
  primaries: number;
  copies: number;
  joining: number;
  waiting: number;
  leaving: number;
  series: number | null;
  drain: { left: number; of: number; waits_for: string } | null;
}

export interface Shard {
  shard: number;
  state: Exclude<ShardState, "moving">;
  /** A node ID, or 0. */
  primary: number;
  in_sync: number[];
  joining: number[];
  series: number | null;
  todo: string[];
}

/** From worst to best. */
export const SHARD_STATES = {
  down: { label: "Down", tone: "error" },
  "no primary": { label: "No primary", tone: "error" },
  "read-only": { label: "Read-only", tone: "error" },
  degraded: { label: "Degraded", tone: "warning" },
  moving: { label: "Moving", tone: "accent" },
  ok: { label: "Healthy", tone: "ok" },
} as const satisfies Record<string, { label: string; tone: Tone }>;

export type ShardState = keyof typeof SHARD_STATES;

export function shardState({ state, todo }: Shard): ShardState {
  return state === "ok" && todo.length > 0 ? "moving" : state;
}

/** Groups shards by state, worst first. Within a state, shards with a joining replica come first. */
export function groupShards(shards: readonly Shard[]): { state: ShardState; shards: Shard[] }[] {
  const sorted = shards.toSorted((a, b) => b.joining.length - a.joining.length);
  return (Object.keys(SHARD_STATES) as ShardState[])
    .map((state) => ({ state, shards: sorted.filter((shard) => shardState(shard) === state) }))
    .filter((group) => group.shards.length > 0);
}

/** Returns the data nodes: unreachable ones first, then draining ones. */
export function listDataNodes(nodes: readonly ClusterNode[]): ClusterNode[] {
  const rank = ({ alive, draining }: ClusterNode): number => (alive ? (draining ? 1 : 2) : 0);
  return nodes.filter(({ stores }) => stores).sort((a, b) => rank(a) - rank(b) || a.id - b.id);
}
