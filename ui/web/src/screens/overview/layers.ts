// Sorts entities into the layers of the overview, and derives their health from the findings of an inspection.

import type { ApiResponse } from "../../api/client";
import type {
  Entity,
  EntityId,
  EntityKind,
  EntityMetric,
  Finding,
  FindingKind,
  InspectionReport,
  ServiceSummary,
  Severity,
} from "../../api/generated";
import { isIncompleteWarning } from "../../api/warnings";
import { isHigh } from "../../components/EntityMetricValue";
import { formatPercent } from "../../lib/format";
import { entityKey, toServiceEntityId } from "../entities/entities";

const FINDING_LABELS: Record<FindingKind, string> = {
  ingestion_outage: "No data",
  harm: "Cause",
  unavailable: "Down",
  restart_loop: "Restarting",
  silence: "Silent",
  saturation: "Saturated",
  forecast: "Forecast",
  anomaly: "Anomaly",
  slo_burn: "Budget burn",
};

const SEVERITY_RANKS: Record<Severity, number> = { info: 1, warning: 2, critical: 3 };

/** The kinds that can be the parent of an entity. */
const PARENT_KINDS: Partial<Record<EntityKind, readonly EntityKind[]>> = {
  endpoint: ["service"],
  instance: ["service"],
  exception: ["service"],
  statement: ["database", "cache"],
};

/** The most severe finding that concerns an entity, or a high value of its metrics or errors. */
export interface Problem extends Pick<Finding, "severity" | "summary"> {
  label: string;
  /** Orders by severity, and then causes before the entities that they affect. */
  rank: number;
}

export interface LayerRow extends Entity {
  problem?: Problem;
}

export interface Layers {
  endpoints: LayerRow[];
  services: LayerRow[];
  dependencies: LayerRow[];
  infrastructure: LayerRow[];
}

/** Returns whether data has stopped. That includes the silence of a tenant's only source. */
export function isOutage({ kind, severity, symptom }: Finding): boolean {
  return kind === "ingestion_outage" || (symptom === "missing all data" && severity === "critical");
}

/** Returns whether an entity without findings can be called healthy. */
export function isConclusive(inspection: ApiResponse<InspectionReport> | undefined): boolean {
  if (!inspection) return false;

  const { checked, findings } = inspection.data;
  return checked.length > 0 && !findings.some(isOutage) && !inspection.warnings.some(isIncompleteWarning);
}

function parentIds({ kind, parent, namespace, environment }: EntityId): EntityId[] {
  if (!parent) return [];
  return (PARENT_KINDS[kind] ?? []).map((parentKind) => ({
    kind: parentKind,
    name: parent,
    namespace,
    environment,
  }));
}

/** Returns the most severe problem of each entity that `findings` concern, by `entityKey`. */
export function findProblems(findings: readonly Finding[]): Map<string, Problem> {
  const problems = new Map<string, Problem>();
  function add(ids: readonly EntityId[], problem: Problem): void {
    for (const key of ids.map(entityKey)) {
      if (problem.rank > (problems.get(key)?.rank ?? 0)) problems.set(key, problem);
    }
  }

  for (const finding of findings) {
    const { kind, entity, severity, summary, path = [], affected = [] } = finding;
    const rank = 2 * SEVERITY_RANKS[severity];
    add([entity, ...parentIds(entity)], { severity, summary, label: FINDING_LABELS[kind], rank });

    const endpoints = affected.map(
      ({ service, endpoint = "", ...scope }): EntityId => ({
        ...scope,
        kind: "endpoint",
        parent: service,
        name: endpoint,
      }),
    );
    add([...path, ...endpoints, ...endpoints.flatMap(parentIds)], {
      severity,
      summary,
      label: "Affected",
      rank: rank - 1,
    });
  }
  return problems;
}

export function describeHighUsage({ title, value }: EntityMetric): string {
  return `High usage: the ${title} is ${formatPercent(value)}.`;
}

/** An inspection reports changes, so it has no finding for an entity that has always been saturated or failing. */
function addHighValues(entity: Entity, problem: Problem | undefined): Problem | undefined {
  if (problem && problem.severity !== "info") return problem;

  const warning = { severity: "warning", rank: 2 * SEVERITY_RANKS.warning - 1 } as const;
  const high = entity.metrics.find(isHigh);
  if (high) return { ...warning, summary: describeHighUsage(high), label: "High usage" };
  if (!entity.is_failing) return problem;

  const summary = `${formatPercent(entity.error_ratio ?? 0)} of the requests in this time range failed.`;
  return { ...warning, summary, label: "High errors" };
}

/** Returns the keys of the entities that a queue or a service with requests calls. A load generator has no requests. */
function findCallees(entities: readonly Entity[]): Set<string> {
  const callers = entities.filter(
    ({ kind, requests }) => kind === "queue" || (kind === "service" && requests),
  );
  const callees = callers.flatMap((caller) =>
    caller.relations
      .filter(({ relation }) => relation === "calls")
      .map(({ target }) => entityKey(target))
      .filter((key) => key !== entityKey(caller)),
  );
  return new Set(callees);
}

/** Returns the entity of a service in the catalog, which has the same traffic but no metrics or relations. */
export function toServiceEntity(service: ServiceSummary): Entity {
  return { ...service, ...toServiceEntityId(service), metrics: [], relations: [] };
}

function compareRows(a: LayerRow, b: LayerRow): number {
  return (b.problem?.rank ?? 0) - (a.problem?.rank ?? 0) || (b.requests ?? 0) - (a.requests ?? 0);
}

/** Each layer has the unhealthy entities first, and then the busiest. */
export function toLayers(entities: readonly Entity[], findings: readonly Finding[]): Layers {
  const problems = findProblems(findings);
  const rows = entities
    .map(
      (entity): LayerRow => ({ ...entity, problem: addHighValues(entity, problems.get(entityKey(entity))) }),
    )
    .sort(compareRows);
  const select = (...kinds: EntityKind[]): LayerRow[] => rows.filter(({ kind }) => kinds.includes(kind));

  // The metrics and findings of a workload's pods belong to their service.
  const services = new Map(select("service").map((service) => [entityKey(service), service]));
  const infrastructure = select("host", "workload").map((row) => {
    const owner = row.kind === "workload" && services.get(entityKey({ ...row, kind: "service" }));
    if (!owner || row.metrics.length > 0) return row;
    return { ...row, metrics: owner.metrics, problem: row.problem ?? owner.problem };
  });

  const callees = findCallees(entities);
  const isEntryPoint = (endpoint: LayerRow): boolean =>
    endpoint.problem?.label === "Affected" || !parentIds(endpoint).some((id) => callees.has(entityKey(id)));

  return {
    endpoints: select("endpoint").filter(isEntryPoint),
    services: select("service"),
    dependencies: select("database", "cache", "queue", "external"),
    infrastructure: infrastructure.sort(compareRows),
  };
}
