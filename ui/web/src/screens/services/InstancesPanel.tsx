// The processes and pods of a service.

import type { ReactElement } from "react";
import { useResources } from "../../api/catalog";
import type { ResourceSummary, ServiceId } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { serviceKey, serviceLabels, serviceParams } from "../../api/serviceId";
import { Age } from "../../components/Age";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { openRelated } from "../../related/relatedLink";
import { useTimeRange } from "../../state/timeRange";
import { useParam } from "../../state/url";

function instanceName({ pod, instance }: ResourceSummary): string {
  return pod ?? instance ?? "";
}

/** Merges the resources of each pod or instance, newest first. Signals report different fields of a process. */
function toInstances(resources: readonly ResourceSummary[], service: ServiceId): ResourceSummary[] {
  const instances = new Map<string, ResourceSummary>();
  for (const resource of [...resources].sort((a, b) => a.last_seen - b.last_seen)) {
    const name = instanceName(resource);
    if (name && serviceKey({ ...resource, service: service.service }) === serviceKey(service))
      instances.set(name, { ...instances.get(name), ...resource, is_down: resource.is_down });
  }
  // Whole minutes keep running instances from changing places on every refresh.
  const newest = [...instances.values()].reduce((time, { last_seen }) => Math.max(time, last_seen), 0);
  const idleMinutes = ({ last_seen }: ResourceSummary): number => Math.floor((newest - last_seen) / 60);
  return [...instances.values()].sort(
    (a, b) => idleMinutes(a) - idleMinutes(b) || instanceName(a).localeCompare(instanceName(b)),
  );
}

const COLUMNS: TableColumn<ResourceSummary>[] = [
  {
    ...textColumn("Instance", "minmax(96px, 2fr)", instanceName),
    render: (instance) => (
      <span className="service-name-cell">
        <span className="truncate" title={instanceName(instance)}>
          {instanceName(instance)}
        </span>
        {instance.is_down && <Badge tone="error">Down</Badge>}
      </span>
    ),
  },
  textColumn("Node", "minmax(64px, 1fr)", ({ node }) => node, { isOptional: true }),
  textColumn("Version", "68px", ({ version }) => version),
  {
    header: "Last seen",
    width: "80px",
    isNumeric: true,
    sortValue: ({ last_seen }) => last_seen,
    render: ({ last_seen }) => <Age time={last_seen} />,
  },
];

function showRelated(service: ServiceId, { instance, pod, last_seen }: ResourceSummary): void {
  const process = { ...(instance && { service_instance_id: instance }), ...(pod && { k8s_pod_name: pod }) };
  openRelated({ series: { ...serviceLabels(service), ...process }, timeMs: last_seen * 1000 });
}

export function InstancesPanel({ service }: { service: ServiceId }): ReactElement {
  const version = useParam("version");
  const query = useResources({ ...serviceParams(service), ...secondsParams(useTimeRange()) });
  const instances = toInstances(query.response?.data.resources ?? [], service);
  return (
    <QueryPanel
      title="Instances"
      note={instances.length > 0 && "Select one for its related data"}
      isFlush
      query={query}
    >
      {() =>
        instances.length === 0 ? (
          <EmptyState title="No instances">
            The data of this service names no instance, pod or host.
          </EmptyState>
        ) : (
          <DataTable
            label="Instances"
            columns={COLUMNS}
            rows={instances}
            rowKey={instanceName}
            sortParam="sortInstances"
            maxHeight={TEN_ROWS_HEIGHT}
            isRowSelected={(instance) => instance.version === version}
            onRowAction={(instance) => showRelated(service, instance)}
          />
        )
      }
    </QueryPanel>
  );
}
