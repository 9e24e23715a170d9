// The health of the system in layers, from business endpoints and SLOs down to hosts.

import type { ReactElement, ReactNode } from "react";
import type { EntityList, InspectionReport, ServiceSummary, SloList } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { formatScope } from "../../api/serviceId";
import { type ApiQuery, useApiOnce } from "../../api/useApi";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { EntityLink } from "../../components/EntityLink";
import { SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { Panel, QueryPanel, QueryResult } from "../../components/Panel";
import { Badge } from "../../components/status";
import { formatCount } from "../../lib/format";
import { formatDateTime, formatElapsed, type TimeRange } from "../../lib/time";
import { entityHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { useTimeZone } from "../../state/timeRange";
import { openHref, type ScreenName, screenHref } from "../../state/url";
import { entityKey } from "../entities/entities";
import { MetricSummary } from "../entities/MetricSummary";
import { type NodeNameLookup, useNodeNames } from "../entities/useNodeNames";
import { ERRORS, measureColumns } from "../services/measures";
import { SloTable } from "../slos/SloTable";
import { SLOS_PATH } from "../slos/slos";
import { isConclusive, type LayerRow, toLayers, toServiceEntity } from "./layers";

interface HealthLayersProps {
  range: TimeRange;
  inspection: ApiQuery<InspectionReport>;
  /** The catalog responds much sooner than the entities, so its services fill their layer until then. */
  services: readonly ServiceSummary[];
}

export function HealthLayers({ range, inspection, services }: HealthLayersProps): ReactElement {
  const environment = useEnvironment();
  const query = useApiOnce<EntityList>({
    path: "/api/v1/entities",
    params: { ...secondsParams(range), environment },
  });
  const entities = query.response?.data.entities ?? services.map(toServiceEntity);
  const layers = toLayers(entities, inspection.response?.data.findings ?? []);
  const isChecked = isConclusive(inspection.response);

  return (
    <>
      <Layer range={range} title="Business endpoints" rows={layers.endpoints} isChecked={isChecked} />
      <QueryResult query={query}>{() => null}</QueryResult>
      <SloLayer timeMs={range.endMs} />
      <Layer range={range} title="Services" rows={layers.services} isChecked={isChecked} screen="services" />
      <Layer
        range={range}
        title="Databases, caches and queues"
        rows={layers.dependencies}
        isChecked={isChecked}
        screen="entities"
      />
      <Layer
        range={range}
        title="Hosts and workloads"
        rows={layers.infrastructure}
        isChecked={isChecked}
        screen="entities"
      />
    </>
  );
}

function SloLayer({ timeMs }: { timeMs: number }): ReactNode {
  const environment = useEnvironment();
  const query = useApiOnce<SloList>({ path: SLOS_PATH, params: { time: timeMs / 1000 } });
  const all = query.response?.data.slos ?? [];
  const slos = all.filter(
    ({ definition }) => !environment || (definition.environment ?? environment) === environment,
  );
  if (slos.length === 0 && !query.error) return null;

  return (
    <QueryPanel
      title="SLOs"
      actions={<Link href={() => screenHref("slos")}>Show all</Link>}
      query={query}
      isFlush
    >
      {() => <SloTable slos={slos} maxHeight={TEN_ROWS_HEIGHT} />}
    </QueryPanel>
  );
}

interface LayerProps {
  range: TimeRange;
  title: string;
  rows: readonly LayerRow[];
  /** Whether a row without a problem is healthy. */
  isChecked: boolean;
  /** The screen that lists these entities. */
  screen?: ScreenName;
}

function Layer({ range: { startMs, endMs }, title, rows, isChecked, screen }: LayerProps): ReactNode {
  const time = formatDateTime(endMs, useTimeZone());
  const findNodeName = useNodeNames(rows);
  if (rows.length === 0) return null;

  const unhealthy = rows.filter(({ problem }) => problem && problem.severity !== "info").length;
  const count = `${unhealthy > 0 ? `${formatCount(unhealthy)} unhealthy of ` : ""}${formatCount(rows.length)}`;
  const hasTraffic = rows.some(({ requests }) => requests !== undefined);
  const hasMetrics = rows.some(({ metrics }) => metrics.length > 0);
  const note = [
    count,
    hasTraffic && `requests averaged over ${formatElapsed(endMs - startMs)}`,
    hasMetrics && `latest metrics ${screen === "services" ? "of the worst instance " : ""}at ${time}`,
  ];
  const link = screen && <Link href={() => screenHref(screen)}>Show all</Link>;
  return (
    <Panel
      title={title}
      note={note.filter(Boolean).join(" · ")}
      actions={link}
      className="overview-layer"
      isFlush
    >
      <DataTable
        label={title}
        columns={layerColumns(rows, isChecked, findNodeName)}
        rows={rows}
        rowKey={entityKey}
        sortParam={`sort${title.split(/\W/)[0]}`}
        maxHeight={TEN_ROWS_HEIGHT}
        onRowAction={(row) => openHref(entityHref(row))}
      />
    </Panel>
  );
}

/** Returns only the columns for which the layer has figures. */
function layerColumns(
  rows: readonly LayerRow[],
  isChecked: boolean,
  findNodeName: NodeNameLookup,
): TableColumn<LayerRow>[] {
  const hasScopes = new Set(rows.map(formatScope)).size > 1;
  const measures = measureColumns(rows).map((column) => ({
    ...column,
    isOptional: column.header !== ERRORS.header,
  }));
  const details = {
    header: "Details",
    width: "minmax(80px, 1fr)",
    isOptional: measures.length > 0,
    render: renderDetails,
  };

  return [
    {
      header: "Health",
      width: "104px",
      sortValue: ({ problem }) => problem?.rank,
      render: (row) => <HealthBadge row={row} isChecked={isChecked} />,
    },
    {
      header: "Name",
      width: "minmax(80px, 280px)",
      sortValue: (row) => findNodeName(row) ?? row.name,
      render: (row) => <NameCell row={row} nodeName={findNodeName(row)} />,
    },
    ...(hasScopes ? [textColumn("Scope", "minmax(64px, 160px)", formatScope, { isOptional: true })] : []),
    ...measures,
    ...(rows.some(renderDetails) ? [details] : []),
  ];
}

function HealthBadge({ row, isChecked }: { row: LayerRow; isChecked: boolean }): ReactElement {
  const { problem, metrics, requests, request_rate } = row;
  const isMeasured = metrics.length > 0 || (requests ?? request_rate) !== undefined;
  if (!problem && !isMeasured) {
    return (
      <span title="There are no requests or health metrics to check.">
        <Badge>Unknown</Badge>
      </span>
    );
  }

  if (!problem) return isChecked ? <Badge tone="ok">OK</Badge> : <Badge>Unknown</Badge>;
  return (
    <span title={problem.summary}>
      <SeverityBadge severity={problem.severity}>{problem.label}</SeverityBadge>
    </span>
  );
}

function NameCell({ row, nodeName }: { row: LayerRow; nodeName?: string }): ReactElement {
  const qualifier = row.parent ?? row.system ?? (row.kind === "service" ? "" : row.kind);
  return (
    <span className="row">
      <EntityLink entity={row} alias={nodeName} />
      <span className="fill truncate secondary">{qualifier}</span>
    </span>
  );
}

/** Shows the latest values of an entity's metrics. An entity without any figures shows its signals. */
function renderDetails({ metrics, requests, signals }: LayerRow): ReactNode {
  if (metrics.length > 0) return <MetricSummary metrics={metrics} />;
  return (
    requests === undefined && (
      <span className="secondary">Found in {signals.join(", ")}, without health metrics</span>
    )
  );
}
