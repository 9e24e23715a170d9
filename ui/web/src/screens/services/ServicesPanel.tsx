// The table of services, worst first, with the rate, error ratio and latency of their requests.

import { Crosshair } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import { type Alert, groupByIncident } from "../../api/alerts";
import { useServices, WITH_HEALTH } from "../../api/catalog";
import type { ServiceId, ServiceSymptom } from "../../api/generated";
import { formatScope, serviceKey } from "../../api/serviceId";
import { useAlerts } from "../../api/useAlerts";
import type { ApiQuery } from "../../api/useApi";
import { Sparkline } from "../../charts/Sparkline";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState, NoResults } from "../../components/status";
import { formatCount, NO_VALUE, pluralize } from "../../lib/format";
import { chooseStepMs, type TimeRange } from "../../lib/time";
import { serviceHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { openHref } from "../../state/url";
import { AlertBadge, useIsSilenced } from "../alerts/AlertBadge";
import { MetricSummary } from "../entities/MetricSummary";
import { useEntities } from "../entities/useEntities";
import { addEntities, type ListedService, type RankedService, rankServices } from "./health";
import { ERRORS, MEASURES, type Measure, MeasureValue, measureColumn, measureColumns } from "./measures";
import { ServiceLink } from "./ServiceLink";
import {
  excludeCaptures,
  findSharedNames,
  hasSpans,
  IDENTITY_ATTRIBUTES,
  NO_TRAFFIC,
  namesCondition,
  SERVICE_NAME,
  type TrafficSeries,
} from "./traffic";
import { useTraffic } from "./useTraffic";

/** Limits the size of the sparkline queries and of their responses. */
const MAX_SPARKLINE_SERVICES = 100;
const SPARKLINE_POINTS = 60;

interface ServiceTrends {
  range: TimeRange;
  stepMs: number;
  queries: ApiQuery<unknown>[];
  find(service: ListedService): TrafficSeries;
}

/** Loads sparklines with two queries, and with two more if several services have the same name. */
function useServiceTrends(services: readonly ListedService[]): ServiceTrends {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, SPARKLINE_POINTS);
  // A name may also occur outside the selected environment. Without a selection, this is the table's request.
  const catalog = useServices(range, { ...WITH_HEALTH, environment: "" });
  const all = catalog.response?.data.services;
  const shared = useMemo(() => findSharedNames(all ?? []), [all]);
  function condition(isShared: boolean): string | undefined {
    const selected = all ? services.filter(({ service }) => shared.has(service) === isShared) : [];
    const names = namesCondition(selected.map(({ service }) => service));
    return names && excludeCaptures(names, selected);
  }
  const byName = useTraffic(condition(false), [SERVICE_NAME], stepMs);
  const byIdentity = useTraffic(condition(true), IDENTITY_ATTRIBUTES, stepMs);
  return {
    range,
    stepMs,
    queries: [catalog, byName.rate, byName.p95, byIdentity.rate, byIdentity.p95],
    find: (id) =>
      (hasSpans(id) &&
        (byIdentity.byService.get(serviceKey(id)) ??
          byName.byService.get(serviceKey({ service: id.service })))) ||
      NO_TRAFFIC,
  };
}

function trendColumn(measure: Measure, trends: ServiceTrends): TableColumn<RankedService> {
  function render(service: RankedService): ReactElement {
    const points = trends.find(service)[measure.series];
    const isQuiet = measure === ERRORS && !service.is_failing;
    return (
      <div className="service-trend">
        <MeasureValue measure={measure} stats={service} />
        <Sparkline
          points={points}
          range={trends.range}
          stepMs={trends.stepMs}
          color={isQuiet ? "--neutral-fill" : measure.color}
          minPeak={measure.minPeak}
        />
      </div>
    );
  }
  return {
    ...measureColumn(measure),
    width: "minmax(64px, 1.5fr)",
    className: "service-trend-column",
    render,
  };
}

function optionalColumn(
  header: string,
  width: string,
  read: (row: ListedService) => string | undefined,
): TableColumn<ListedService> {
  return textColumn(header, width, read, { isOptional: true });
}

const HEALTH_COLUMN: TableColumn<ListedService> = {
  header: "Health of the worst instance",
  width: "minmax(160px, 3fr)",
  isOptional: true,
  render: ({ metrics, signals }) =>
    metrics?.length ? (
      <MetricSummary metrics={metrics} />
    ) : (
      <span className="secondary">Sends {signals.join(", ")}</span>
    ),
};

/** The symptoms that get a badge, the most severe first. Errors are highlighted in their column. */
const SYMPTOM_LABELS: [ServiceSymptom, string][] = [
  ["down", "Down"],
  ["no_requests", "No requests"],
  ["incident", "Incident"],
  ["latency", "Slow"],
];

function FiringBadge({ alerts }: { alerts: readonly Alert[] }): ReactElement {
  const isSilenced = useIsSilenced();
  return <AlertBadge state={alerts.every(({ labels }) => isSilenced(labels)) ? "silenced" : "firing"} />;
}

function NameCell({
  service,
  toHref,
}: {
  service: RankedService;
  toHref(id: ServiceId): string;
}): ReactElement {
  const label = SYMPTOM_LABELS.find(([symptom]) => service.symptoms?.includes(symptom))?.[1];
  return (
    <span className="service-name-cell">
      <ServiceLink id={service} toHref={toHref} />
      {label && (service.is_down || !service.status) && <Badge tone="error">{label}</Badge>}
      {service.status === "cause" && (
        <Badge tone="error" icon={Crosshair}>
          Likely cause
        </Badge>
      )}
      {service.status === "firing" && <FiringBadge alerts={service.alerts} />}
    </span>
  );
}

function serviceColumns(
  services: readonly ListedService[],
  trends: ServiceTrends,
  toHref: (id: ServiceId) => string,
): TableColumn<RankedService>[] {
  const hasScopes = new Set(services.map(formatScope)).size > 1;
  const hasVersions = services.some(({ current_versions }) => current_versions);
  return [
    {
      header: "Service",
      width: "minmax(120px, 2fr)",
      sortValue: ({ service }) => service,
      render: (service) => <NameCell service={service} toHref={toHref} />,
    },
    ...(hasScopes ? [optionalColumn("Scope", "minmax(64px, 0.8fr)", formatScope)] : []),
    ...(services.some(hasSpans)
      ? MEASURES.map((measure) => trendColumn(measure, trends))
      : measureColumns(services)),
    ...(services.every(hasSpans) ? [] : [HEALTH_COLUMN]),
    ...(hasVersions
      ? [optionalColumn("Version", "72px", ({ current_versions }) => current_versions?.join(", "))]
      : []),
    {
      header: "Instances",
      width: "72px",
      isNumeric: true,
      isOptional: true,
      sortValue: ({ instances }) => instances,
      render: ({ instances }) => (instances > 0 ? formatCount(instances) : NO_VALUE),
    },
  ];
}

interface ServicesPanelProps {
  title?: string;
  /** Returns the link of a row. The default is the Service screen. */
  toHref?(id: ServiceId): string;
  /** Text that the name, namespace or environment must contain. */
  filter?: string;
  actions?: ReactNode;
  /** Without a maximum, the panel takes the remaining height of the screen. */
  maxHeight?: number;
}

export function ServicesPanel(props: ServicesPanelProps): ReactElement {
  const { title = "Services", toHref = serviceHref, filter = "", actions, maxHeight } = props;
  const query = useServices(useTimeRange(), WITH_HEALTH);
  const services = query.response?.data.services;
  const environment = useEnvironment();
  const needsEntities = services?.some(
    (service) => !hasSpans(service) && service.signals.includes("metrics"),
  );
  const entitiesQuery = useEntities(needsEntities ? { environment, kind: "service" } : undefined);
  const entities = entitiesQuery.response?.data.entities;
  const alertsQuery = useAlerts();
  const alerts = alertsQuery.response?.data.alerts;
  const sorted = useMemo(
    () => rankServices(addEntities(services ?? [], entities ?? []), groupByIncident(alerts ?? [])),
    [services, entities, alerts],
  );
  const text = filter.trim().toLowerCase();
  const rows = sorted.filter((id) => `${id.service} ${formatScope(id)}`.toLowerCase().includes(text));
  // If all services have sparklines, typing in the filter does not change the queries.
  const allTraced = sorted.filter(hasSpans);
  const traced = allTraced.length > MAX_SPARKLINE_SERVICES ? rows.filter(hasSpans) : allTraced;
  const trends = useServiceTrends(traced.slice(0, MAX_SPARKLINE_SERVICES));
  const note = [
    `${text ? `${formatCount(rows.length)} of ` : ""}${pluralize(sorted.length, "service")}`,
    traced.length > 0 && "worst first",
    sorted.some(({ is_failing }) => is_failing) && "errors are red if they are high or have risen",
    traced.length > MAX_SPARKLINE_SERVICES && `sparklines for the worst ${MAX_SPARKLINE_SERVICES}`,
  ];
  return (
    <QueryPanel
      title={title}
      note={sorted.length > 0 && note.filter(Boolean).join(" · ")}
      className={maxHeight ? "" : "fill"}
      isFlush
      actions={actions}
      query={query}
      supportingQueries={[alertsQuery, entitiesQuery, ...trends.queries]}
    >
      {() => {
        if (sorted.length === 0) return <NoResults title="No services in this time range" />;
        if (rows.length === 0) return <EmptyState title="No service matches the filter" />;
        return (
          <DataTable
            label="Services"
            columns={serviceColumns(sorted, trends, toHref)}
            rows={rows}
            rowKey={serviceKey}
            sortParam="sort"
            rowHeight={40}
            maxHeight={maxHeight}
            onRowAction={(service) => openHref(toHref(service))}
          />
        );
      }}
    </QueryPanel>
  );
}
