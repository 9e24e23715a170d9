// Finds entities by their identity and their relations.

import type {
  Entity,
  EntityId,
  EntityKind,
  EntityMetric,
  RelationKind,
  ServiceId,
} from "../../api/generated";

/** The kinds of the entity list, with their singular and plural names. */
export const KIND_NAMES = new Map<EntityKind, { one: string; many: string }>([
  ["database", { one: "Database", many: "Databases" }],
  ["cache", { one: "Cache", many: "Caches" }],
  ["queue", { one: "Queue", many: "Queues" }],
  ["external", { one: "External API", many: "External APIs" }],
  ["host", { one: "Host", many: "Hosts" }],
  ["workload", { one: "Workload", many: "Workloads" }],
]);

/** The most processes whose series share a chart. */
const MAX_CHART_PROCESSES = 20;

/** Returns a string that identifies an entity, for use as a key. */
export function entityKey({ kind, environment = "", namespace = "", parent = "", name }: EntityId): string {
  return JSON.stringify([kind, environment, namespace, parent, name]);
}

export function toServiceEntityId({ service, namespace, environment }: ServiceId): EntityId {
  return { kind: "service", name: service, namespace, environment };
}

export function toServiceId({ name, namespace, environment }: EntityId): ServiceId {
  return { service: name, namespace, environment };
}

export function indexEntities(entities: readonly Entity[]): Map<string, Entity> {
  return new Map(entities.map((entity) => [entityKey(entity), entity]));
}

/** Returns the exact match, or else all entities that fit. A missing namespace or environment fits any. */
export function findEntity(entities: readonly Entity[], wanted: EntityId): Entity[] {
  const fits = (field: "parent" | "namespace" | "environment", id: EntityId): boolean =>
    !wanted[field] || !id[field] || wanted[field] === id[field];
  const matches = entities
    .filter(({ kind, name }) => kind === wanted.kind && name === wanted.name)
    .filter((id) => fits("parent", id) && fits("namespace", id) && fits("environment", id));

  const exact = matches.find((id) => entityKey(id) === entityKey(wanted));
  return exact ? [exact] : matches;
}

/** Returns the entities that have `relation` to one of `targets`. */
export function findSources(
  entities: readonly Entity[],
  relation: RelationKind,
  targets: readonly EntityId[],
): Entity[] {
  const keys = new Set(targets.map(entityKey));
  return entities.filter(({ relations }) =>
    relations.some((other) => other.relation === relation && keys.has(entityKey(other.target))),
  );
}

/** Returns the entities to which one of `sources` has `relation`. */
export function findTargets(
  entities: readonly Entity[],
  relation: RelationKind,
  sources: readonly Entity[],
): Entity[] {
  const relations = sources
    .flatMap((source) => source.relations)
    .filter((other) => other.relation === relation);
  const keys = new Set(relations.map(({ target }) => entityKey(target)));
  return entities.filter((entity) => keys.has(entityKey(entity)));
}

export function filterKind(entities: readonly Entity[], kind: EntityKind): Entity[] {
  return entities.filter((entity) => entity.kind === kind);
}

/** Returns one metric per title. Its query selects the series of all `entities`, and its value is the first one's. */
export function mergeMetrics(entities: readonly Entity[]): EntityMetric[] {
  const metrics = entities.flatMap((entity) => entity.metrics);
  const firsts = metrics.filter((metric) => metric === metrics.find(({ title }) => title === metric.title));

  return firsts.map((first) => {
    const queries = new Set(metrics.filter(({ title }) => title === first.title).map(({ query }) => query));
    if (queries.size === 1) return first;

    const operands = [...queries].slice(0, MAX_CHART_PROCESSES).sort();
    return { ...first, query: operands.map((query) => `(${query})`).join(" or ") };
  });
}
