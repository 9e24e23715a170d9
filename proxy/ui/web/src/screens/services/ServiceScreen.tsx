// One service: its traffic, versions, operations, instances, callers and callees.

import { Boxes } from "lucide-react";
import type { ReactElement } from "react";
import type { MapNode, ServiceMap } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { findService, formatScope, serviceKey } from "../../api/serviceId";
import { type ApiQuery, useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, NoResults, Notice } from "../../components/status";
import { serviceHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { screenHref, useParam } from "../../state/url";
import { CALL_DIRECTIONS, CallsTable } from "./CallsTable";
import { InstancesPanel } from "./InstancesPanel";
import { OperationsPanel } from "./OperationsPanel";
import { ServiceToolbar } from "./ServiceToolbar";
import { useServiceQueries } from "./serviceQueries";
import { TrafficCharts } from "./TrafficCharts";
import { excludeCaptures, findSharedNames, hasSpans, serviceCondition } from "./traffic";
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
    params: { service: name, ...secondsParams(useTimeRange()) },
  });
  const map = query.response?.data;
  const matches = findService(map?.services ?? [], wanted);
  const [service] = matches;
  if (map && service && matches.length === 1)
    return <ServiceDetails key={serviceKey(service)} service={service} map={map} query={query} />;
  const choices = matches.map((id) => (
    <Link key={serviceKey(id)} className="button default" href={() => serviceHref(id)}>
      {formatScope(id)}
    </Link>
  ));
  return (
    <Screen title={name} hasHeading>
      <QueryResult query={query} skeletonHeight={212}>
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
}

function ServiceDetails({ service, map, query }: ServiceDetailsProps): ReactElement {
  const { request, queries } = useServiceQueries(service);
  const condition = excludeCaptures(
    serviceCondition(service, findSharedNames(map.services).has(service.service)),
    [service],
  );
  return (
    <Screen
      title={service.service}
      hasHeading
      toolbar={<ServiceToolbar service={service} queries={queries} />}
    >
      <QueryResult query={query} supportingQueries={[request]}>
        {() => (
          <div className="stack">
            {hasSpans(service) ? (
              <TrafficCharts service={service} condition={condition} />
            ) : (
              <Notice>Request rate, errors and latency need spans, and {service.service} sends none.</Notice>
            )}
            <div className="service-columns">
              {service.signals && (
                <div className="stack">
                  <VersionsPanel service={service} />
                  <InstancesPanel service={service} />
                </div>
              )}
              <div className="stack">
                {hasSpans(service) && <OperationsPanel service={service} condition={condition} />}
                {CALL_DIRECTIONS.map((direction) => (
                  <Panel key={direction.title} title={direction.title} isFlush>
                    <CallsTable service={service} edges={map.edges} direction={direction} />
                  </Panel>
                ))}
              </div>
            </div>
          </div>
        )}
      </QueryResult>
    </Screen>
  );
}
