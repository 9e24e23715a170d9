// Selects the subject of an investigation: an alert, a service, or else a list of services to choose from.

import { type ReactElement, useMemo } from "react";
import { type CatalogService, useServices } from "../../api/catalog";
import { serviceKey } from "../../api/serviceId";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { NoResults, Notice, ServiceName } from "../../components/status";
import { formatOptional, formatPercent, formatSeconds, type Labels } from "../../lib/format";
import { investigateServiceHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { openHref, useParam } from "../../state/url";
import { Investigation } from "./Investigation";

function parseLabels(json: string): Labels | undefined {
  try {
    const labels = JSON.parse(json);
    const isValid = labels.alertname && Object.values(labels).every((value) => typeof value === "string");
    return isValid ? labels : undefined;
  } catch {
    return undefined;
  }
}

export default function InvestigateScreen(): ReactElement {
  const [alert, service, namespace] = [useParam("alert"), useParam("service"), useParam("namespace")];
  const environment = useEnvironment();
  const labels = useMemo(() => parseLabels(alert), [alert]);
  // The key discards the results of the previous subject.
  const key = JSON.stringify([alert, service, namespace, environment]);
  if (labels) return <Investigation key={key} labels={labels} />;
  if (service) return <Investigation key={key} selected={{ service, namespace, environment }} />;
  return (
    <Screen title="Investigate">
      {alert && (
        <Notice tone="error">The alert in this link is not a JSON object of labels with an alertname.</Notice>
      )}
      <ServicePicker />
    </Screen>
  );
}

const COLUMNS: readonly TableColumn<CatalogService>[] = [
  {
    header: "Service",
    width: "minmax(120px, 2fr)",
    render: (row) => (
      <Link href={() => investigateServiceHref(row)} tabIndex={-1}>
        <ServiceName name={row.service} />
      </Link>
    ),
    sortValue: ({ service }) => service,
  },
  { header: "Namespace", width: "1fr", render: ({ namespace }) => namespace, isOptional: true },
  { header: "Environment", width: "1fr", render: ({ environment }) => environment, isOptional: true },
  {
    header: "Errors",
    width: "72px",
    render: (row) => formatOptional(row.error_ratio, formatPercent),
    sortValue: (row) => row.error_ratio,
    isNumeric: true,
  },
  {
    header: "p95",
    width: "72px",
    render: (row) => formatOptional(row.latency_seconds?.p95, formatSeconds),
    sortValue: (row) => row.latency_seconds?.p95,
    isNumeric: true,
  },
];

function ServicePicker(): ReactElement {
  const query = useServices(useTimeRange());
  return (
    <QueryPanel
      title="Choose the service in which you see the problem"
      query={query}
      className="fill"
      isFlush
    >
      {({ services }) =>
        services.length === 0 ? (
          <NoResults title="No services in this time range" />
        ) : (
          <DataTable
            label="Services"
            columns={COLUMNS}
            rows={services.toSorted((a, b) => (b.error_ratio ?? -1) - (a.error_ratio ?? -1))}
            rowKey={serviceKey}
            sortParam="sort"
            onRowAction={(row) => openHref(investigateServiceHref(row))}
          />
        )
      }
    </QueryPanel>
  );
}
