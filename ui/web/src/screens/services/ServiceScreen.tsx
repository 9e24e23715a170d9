// One service: its traffic, checks, endpoints, exceptions, statements, versions, instances, calls and runtime metrics.

import { Boxes } from "lucide-react";
import { type ReactElement, useState } from "react";
import { WITH_HEALTH } from "../../api/catalog";
import type { EntityList, MapNode, ServiceMap } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { findService, formatScope, serviceKey } from "../../api/serviceId";
import { type ApiQuery, useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, NoResults } from "../../components/status";
import { serviceHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { screenHref, useParam } from "../../state/url";
import { ChecksPanel } from "../entities/ChecksPanel";
import {
  entityKey,
  filterKind,
  findSources,
  findTargets,
  mergeMetrics,
  toServiceEntityId,
  toServiceId,
} from "../entities/entities";
import { MetricCharts } from "../entities/MetricCharts";
import { RelatedIncidents } from "../entities/RelatedIncidents";
import { StatementsPanel } from "../entities/StatementsPanel";
import { useEntities } from "../entities/useEntities";
import { CALL_DIRECTIONS, CallsTable } from "./CallsTable";
import { joinEntities } from "./callGraph";
import { EndpointsPanel } from "./EndpointsPanel";
import { ExceptionsPanel } from "./ExceptionsPanel";
import { InstancesPanel } from "./InstancesPanel";
import { MeasureSummary } from "./measures";
import { ServiceToolbar } from "./ServiceToolbar";
import { useServiceQueries } from "./serviceQueries";
import { TrafficCharts } from "./TrafficCharts";
import {
  excludeCapturedExamples,
  excludeCaptures,
  findSharedNames,
  hasSpans,
  serviceCondition,
} from "./traffic";
import { VersionsPanel } from "./VersionsPanel";

export default function ServiceScreen(): ReactElement {
  const name = useParam("name");
  if (name) return <NamedService key={name} name={name} />;
  const action = (
    <Link className="button default" href={() => screenHref("services")}>
      Show all services
    </Link>
  );
  return (
    <Screen title="Service">
      <EmptyState icon={Boxes} title="No service is selected" action={action} />
    </Screen>
  );
}

function NamedService({ name }: { name: string }): ReactElement {
  const wanted = { service: name, namespace: useParam("namespace"), environment: useEnvironment() };
  // The response covers all environments, because it must reveal whether other services have this name.
  const query = useApi<ServiceMap>({
    path: "/api/v1/service_map",
    params: { service: name, ...WITH_HEALTH, ...secondsParams(useTimeRange()) },
  });
  const entities = useEntities({ service: name });
  const map = query.response?.data;

  // A service that only the metrics of a mesh or of Kubernetes name is an entity, but not in the catalog.
  const cataloged = findService(map?.services ?? [], wanted);
  const derived = filterKind(entities.response?.data.entities ?? [], "service").map(
    (entity): MapNode => ({ ...toServiceId(entity), kind: "service" }),
  );
  const matches = cataloged.length > 0 ? cataloged : findService(derived, wanted);
  const [service] = matches;
  if (map && service && matches.length === 1)
    return <ServiceDetails key={serviceKey(service)} {...{ service, map, query, entities }} />;

  const choices = matches.map((id) => (
    <Link key={serviceKey(id)} className="button default" href={() => serviceHref(id)}>
      {formatScope(id)}
    </Link>
  ));
  return (
    <Screen title={name} hasHeading>
      <QueryResult<unknown> query={map ? entities : query} skeletonHeight={212}>
        {() =>
          service ? (
            <EmptyState icon={Boxes} title="Several services have this name" action={choices} />
          ) : (
            <NoResults title="No data from this service">Check the time range and the environment.</NoResults>
          )
        }
      </QueryResult>
    </Screen>
  );
}

interface ServiceDetailsProps {
  service: MapNode;
  map: ServiceMap;
  query: ApiQuery<ServiceMap>;
  entities: ApiQuery<EntityList>;
}

function ServiceDetails({ service, map, query, entities }: ServiceDetailsProps): ReactElement {
  const { request, queries } = useServiceQueries(service);
  const condition = excludeCaptures(
    serviceCondition(service, findSharedNames(map.services).has(service.service)),
    [service],
  );

  const all = entities.response?.data.entities ?? [];
  const id = toServiceEntityId(service);
  const entity = all.find((other) => entityKey(other) === entityKey(id));
  const parts = findSources(all, "part_of", [id]);
  const endpoints = filterKind(parts, "endpoint").map((part) => excludeCapturedExamples(part, service));
  const graph = joinEntities(map, all);
  const metrics = entity && (
    <MetricCharts metrics={mergeMetrics([entity, ...filterKind(parts, "instance")])} />
  );

  // A link to a deployment shows it without scrolling. Selecting a version later moves nothing.
  const [startsAtVersion] = useState(useParam("version") !== "");
  const isTraced = hasSpans(service);
  const columns = (
    <div className="service-columns">
      {service.signals && (
        <div className="stack">
          <VersionsPanel service={service} />
          <InstancesPanel service={service} />
        </div>
      )}
      {(isTraced || graph.edges.length > 0) && (
        <div className="stack">
          {CALL_DIRECTIONS.map((direction) => (
            <Panel key={direction.title} title={direction.title} isFlush>
              <CallsTable service={service} graph={graph} direction={direction} />
            </Panel>
          ))}
        </div>
      )}
    </div>
  );
  return (
    <Screen
      title={service.service}
      hasHeading
      toolbar={<ServiceToolbar service={service} queries={queries} />}
    >
      <QueryResult query={query} supportingQueries={[request, entities]}>
        {() => (
          <div className="stack">
            <RelatedIncidents entity={id} />
            {isTraced && <TrafficCharts service={service} condition={condition} />}
            {!isTraced && entity?.request_rate !== undefined && (
              <Panel title="Traffic" note="From request metrics">
                <MeasureSummary stats={entity} />
              </Panel>
            )}
            {startsAtVersion && columns}
            <ChecksPanel entity={id} metrics={entity?.metrics} />
            {!isTraced && metrics}
            {entities.isLoading && !entities.response && (
              <div className="skeleton" aria-busy style={{ height: 120 }} />
            )}
            {entity && <EndpointsPanel service={entity} endpoints={endpoints} />}
            <ExceptionsPanel exceptions={filterKind(parts, "exception")} />
            <StatementsPanel statements={filterKind(findTargets(all, "calls", endpoints), "statement")} />
            {!startsAtVersion && columns}
            {isTraced && metrics}
          </div>
        )}
      </QueryResult>
    </Screen>
  );
}
