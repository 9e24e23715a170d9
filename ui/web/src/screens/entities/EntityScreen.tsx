// One entity other than a service. Except for the figures of a host, it shows what the API returns.

import { Layers } from "lucide-react";
import type { ReactElement } from "react";
import type { Entity, EntityKind } from "../../api/generated";
import type { VectorData } from "../../api/series";
import { formatScope } from "../../api/serviceId";
import { useApi } from "../../api/useApi";
import { FactList } from "../../components/FactList";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { Badge, EmptyState, NoResults } from "../../components/status";
import { entityHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { useParam } from "../../state/url";
import { MeasureSummary } from "../services/measures";
import { ChecksPanel } from "./ChecksPanel";
import { EntityLogs } from "./EntityLogs";
import { EntitiesPanel, formatKind } from "./EntityTable";
import { entityKey, filterKind, findEntity, findSources, findTargets, mergeMetrics } from "./entities";
import { FindingsPanel } from "./FindingsPanel";
import { addHostMetrics, describeHost, findHostMatchers, hostInfoQuery } from "./host";
import { MetricCharts } from "./MetricCharts";
import { RelatedIncidents } from "./RelatedIncidents";
import { StatementsPanel } from "./StatementsPanel";
import { useEntities } from "./useEntities";

export default function EntityScreen(): ReactElement {
  const wanted = {
    kind: useParam("kind") as EntityKind,
    name: useParam("name"),
    parent: useParam("parent"),
    namespace: useParam("namespace"),
    environment: useEnvironment(),
  };
  // The response covers all environments, because a host or an exporter often has none.
  const query = useEntities({});
  const entities = query.response?.data.entities ?? [];
  const matches = findEntity(entities, wanted);
  const entity = matches.length === 1 ? matches[0] : undefined;

  const hostMatchers = entity && findHostMatchers(entity);
  const time = useTimeRange().endMs / 1000;
  const hostInfo = useApi<VectorData>(
    hostMatchers
      ? { path: "/api/v1/query", params: { query: hostInfoQuery(hostMatchers), time } }
      : undefined,
  );
  const { nodeName = wanted.name, facts } = describeHost(hostInfo.response?.data);
  const title = nodeName === wanted.name ? nodeName : `${nodeName} (${wanted.name})`;

  const choices = matches.map((id) => (
    <Link key={entityKey(id)} className="button default" href={() => entityHref(id)}>
      {[id.parent, formatScope(id)].filter(Boolean).join(" · ")}
    </Link>
  ));
  return (
    <Screen title={title || "Entity"} hasHeading toolbar={entity && <EntityBadges entity={entity} />}>
      {hostMatchers && <FactList facts={facts} />}
      <QueryResult query={query} supportingQueries={[hostInfo]} skeletonHeight={212}>
        {() => {
          if (entity)
            return (
              <EntityDetails
                key={entityKey(entity)}
                entity={entity}
                entities={entities}
                hostInfo={hostInfo.response?.data}
              />
            );
          if (matches.length > 0)
            return <EmptyState icon={Layers} title="Several entities have this name" action={choices} />;
          return (
            <NoResults title="No data from this entity">Check the time range and the environment.</NoResults>
          );
        }}
      </QueryResult>
    </Screen>
  );
}

function EntityBadges({ entity }: { entity: Entity }): ReactElement {
  return (
    <>
      <Badge tone="accent">{formatKind(entity)}</Badge>
      {entity.system && <Badge>{entity.system}</Badge>}
      {entity.namespace && <Badge>namespace: {entity.namespace}</Badge>}
      {entity.environment && <Badge>environment: {entity.environment}</Badge>}
    </>
  );
}

interface EntityDetailsProps {
  entity: Entity;
  entities: readonly Entity[];
  hostInfo?: VectorData;
}

function EntityDetails({ entity, entities, hostInfo }: EntityDetailsProps): ReactElement {
  const parts = findSources(entities, "part_of", [entity]);
  const statements = filterKind(parts, "statement");
  const instances = parts.filter(({ kind }) => kind !== "statement");
  const processes = findSources(entities, "runs_on", [entity]);
  const callers = findSources(entities, "calls", [entity, ...statements]);

  // The metrics and logs of a workload's pods belong to their service.
  const services = filterKind(findTargets(entities, "part_of", instances), "service");
  const namesakes = findEntity(entities, { ...entity, kind: "service" });
  const owners = entity.kind === "workload" && services.length === 0 ? namesakes : services;
  const checked = entity.kind === "workload" ? (namesakes[0] ?? services[0]) : entity;
  const logSources = entity.kind === "host" ? [entity] : [...services, ...namesakes];
  const logSource = logSources.find(({ signals }) => signals.includes("logs"));

  const metrics = mergeMetrics([entity, ...owners, ...instances]);
  const hostMatchers = findHostMatchers(entity);

  return (
    <div className="stack">
      <RelatedIncidents entity={checked ?? entity} />
      <FindingsPanel entities={[entity, ...parts, ...owners]} metrics={metrics} />
      {hostMatchers && <MetricCharts metrics={addHostMetrics(metrics, hostMatchers, hostInfo)} />}
      {checked && !checked.parent && (
        <ChecksPanel
          entity={checked}
          metrics={metrics}
          note={checked === entity ? "" : `Service ${checked.name}`}
        />
      )}
      {entity.request_rate !== undefined && (
        <Panel title="Traffic">
          <MeasureSummary stats={entity} />
        </Panel>
      )}
      {!hostMatchers && <MetricCharts metrics={metrics} />}
      <StatementsPanel statements={statements} />
      <EntitiesPanel title="Instances" entities={[...instances, ...processes]} />
      <EntitiesPanel title="Callers" entities={callers} />
      <EntitiesPanel title="Consumers" entities={findTargets(entities, "calls", [entity])} />
      <EntitiesPanel title="Part of" entities={findTargets(entities, "part_of", [entity])} />
      <EntitiesPanel title="Hosts" entities={findTargets(entities, "runs_on", instances)} />
      {logSource && <EntityLogs source={logSource} />}
    </div>
  );
}
