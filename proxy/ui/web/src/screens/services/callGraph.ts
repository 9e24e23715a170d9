// Joins the service map with the entities, which know the latency of calls and the systems behind peers.

import type { Entity, EntityId, MapEdge, MapNode, ServiceId } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import { entityKey, indexEntities, toServiceEntityId } from "../entities/entities";

export interface CallNode extends MapNode {
  /** The database, cache, queue or external API that the node stands for. */
  peer?: EntityId;
}

export interface CallEdge extends MapEdge {
  /** The mean duration of a call, as the client measured it. */
  meanSeconds?: number;
  /** The queue between a producer and a consumer. */
  queue?: EntityId;
}

/** The nodes and edges of the service map, or of a part of it. */
export interface ServiceGraph {
  services: CallNode[];
  edges: CallEdge[];
}

type EntityIndex = ReadonlyMap<string, Entity>;

const PEER_KINDS: Partial<Record<MapNode["kind"], readonly string[]>> = {
  database: ["database", "cache"],
  queue: ["queue"],
  virtual: ["external"],
};

function findCallees(index: EntityIndex, client: ServiceId): Entity[] {
  const relations = index.get(entityKey(toServiceEntityId(client)))?.relations ?? [];
  return relations.flatMap(
    ({ relation, target }) => (relation === "calls" && index.get(entityKey(target))) || [],
  );
}

function onlyItem<T>(items: readonly T[]): T | undefined {
  return items.length === 1 ? items[0] : undefined;
}

/**
 * The map may name a database after its schema, while its entity is named after its host. If no name matches, the
 * peer is the only system that all of the node's clients call and that no other node names.
 */
function findPeer(node: MapNode, map: ServiceGraph, index: EntityIndex): Entity | undefined {
  const kinds = PEER_KINDS[node.kind];
  if (!kinds) return undefined;

  const incoming = map.edges.filter(({ server }) => serviceKey(server) === serviceKey(node));
  const [first = [], ...others] = incoming.map(({ client }) => findCallees(index, client));
  const shared = first.filter(
    (peer) => kinds.includes(peer.kind) && others.every((peers) => peers.includes(peer)),
  );

  const isNamedBy = ({ name }: Entity, { service }: ServiceId): boolean =>
    name === service || name.startsWith(`${service}:`);
  const named = shared.filter((peer) => isNamedBy(peer, node));
  const unnamed = shared.filter((peer) => !map.services.some((other) => isNamedBy(peer, other)));
  return onlyItem(named.length > 0 ? named : unnamed);
}

function findQueue({ client, server }: MapEdge, index: EntityIndex): Entity | undefined {
  const consumerKey = entityKey(toServiceEntityId(server));
  const queues = findCallees(index, client).filter(({ kind }) => kind === "queue");
  return onlyItem(
    queues.filter(({ relations }) => relations.some(({ target }) => entityKey(target) === consumerKey)),
  );
}

function findMeanSeconds(index: EntityIndex, client: ServiceId, callee: EntityId): number | undefined {
  const parts = index.get(entityKey(toServiceEntityId(client)))?.time_spent;
  const part = parts?.find(({ target }) => target && entityKey(target) === entityKey(callee));
  return part?.calls ? part.seconds / part.calls : undefined;
}

export function joinEntities(map: ServiceGraph, entities: readonly Entity[]): ServiceGraph {
  const index = indexEntities(entities);

  const services = map.services.map((node): CallNode => {
    const peer = findPeer(node, map, index);
    if (!peer) return node;
    const { request_rate, error_ratio, latency_seconds } = peer;
    return { ...node, request_rate, error_ratio, latency_seconds, peer };
  });

  const peers = new Map(services.map((node) => [serviceKey(node), node.peer]));
  const edges = map.edges.map((edge): CallEdge => {
    if (edge.connection_type === "messaging_system") return { ...edge, queue: findQueue(edge, index) };
    const callee = peers.get(serviceKey(edge.server)) ?? toServiceEntityId(edge.server);
    return { ...edge, meanSeconds: findMeanSeconds(index, edge.client, callee) };
  });
  return { services, edges };
}
