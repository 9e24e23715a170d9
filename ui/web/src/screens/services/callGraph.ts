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

const PEER_KINDS: Partial<Record<MapNode["kind"], readonly EntityId["kind"][]>> = {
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

function findPeer({ kind, service, environment }: MapNode, index: EntityIndex): Entity | undefined {
  const keys = PEER_KINDS[kind]?.map((peerKind) => entityKey({ kind: peerKind, name: service, environment }));
  return keys?.map((key) => index.get(key)).find(Boolean);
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
    const peer = findPeer(node, index);
    if (!peer) return node;
    const { request_rate, error_ratio, is_failing, latency_seconds } = peer;
    return { ...node, request_rate, error_ratio, is_failing, latency_seconds, peer };
  });

  const peers = new Map(services.map((node) => [serviceKey(node), node.peer]));
  const edges = map.edges.map((edge): CallEdge => {
    if (edge.connection_type === "messaging_system") return { ...edge, queue: findQueue(edge, index) };
    const callee = peers.get(serviceKey(edge.server)) ?? toServiceEntityId(edge.server);
    return { ...edge, meanSeconds: findMeanSeconds(index, edge.client, callee) };
  });
  return { services, edges };
}
