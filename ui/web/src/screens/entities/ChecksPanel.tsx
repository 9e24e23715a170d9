// The checks of an entity with their status and normal range. An admin can turn a check off.

import { CircleCheck } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { CheckList, EntityId, EntityMetric, Finding } from "../../api/generated";
import { reloadPaths, useApiOnce } from "../../api/useApi";
import { isIncompleteWarning } from "../../api/warnings";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { isHigh, metricFormatter } from "../../components/EntityMetricValue";
import { EvidenceLink, SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Badge } from "../../components/status";
import { capitalize, NO_VALUE, pluralize } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { queryHref } from "../../state/links";
import { useIsAdmin } from "../../state/session";
import { useTimeZone } from "../../state/timeRange";
import { setParams, useParam } from "../../state/url";
import { type CheckRow, isOutOfRange, toCheckRows } from "./checks";
import { useFindings } from "./FindingsPanel";
import "./entities.css";

/** The rows before "Show all", unless more checks are flagged or off. */
const COLLAPSED_ROWS = 5;

function formatValue(row: CheckRow, value: number | undefined): string {
  return value === undefined ? NO_VALUE : metricFormatter(row)(value);
}

function formatRange(row: CheckRow): string {
  const bounds = [
    row.min !== undefined && `≥ ${formatValue(row, row.min)}`,
    row.max !== undefined && `≤ ${formatValue(row, row.max)}`,
  ];
  return bounds.filter(Boolean).join(", ") || NO_VALUE;
}

function formatAction({ is_disabled }: CheckRow): string {
  return is_disabled ? "Turn on" : "Turn off";
}

function renderStatus({ status }: CheckRow): ReactElement {
  if (status === "High usage" || status === "High errors")
    return <SeverityBadge severity="warning">{status}</SeverityBadge>;
  if (status === "critical" || status === "warning" || status === "info")
    return <SeverityBadge severity={status} />;
  return <Badge {...(status === "OK" && { tone: "ok", icon: CircleCheck })}>{status}</Badge>;
}

interface ExplainedRow extends CheckRow {
  /** The reason for the status of a check that has no value. */
  evidence?: Finding["evidence"][number];
}

function renderCurrent(row: ExplainedRow): ReactElement {
  const lines = row.evidence?.kind === "error_logs" ? row.evidence.count : undefined;
  const isFlagged = isOutOfRange(row) || lines !== undefined;
  const color = row.status === "critical" ? "text-error" : "text-warning";
  return (
    <span className={isFlagged ? color : ""}>
      {lines === undefined ? formatValue(row, row.value) : pluralize(lines, "line")}
    </span>
  );
}

const COLUMNS: TableColumn<ExplainedRow>[] = [
  { header: "Status", width: "104px", render: renderStatus },
  textColumn("Check", "minmax(104px, 1fr)", ({ name }) => name),
  {
    header: "Current",
    width: "minmax(56px, 76px)",
    isNumeric: true,
    render: renderCurrent,
  },
  {
    header: "Usual",
    width: "76px",
    isNumeric: true,
    isOptional: true,
    render: (row) => formatValue(row, row.usual),
  },
  { header: "Normal range", width: "84px", isNumeric: true, render: formatRange },
  {
    header: "Flags when",
    width: "minmax(120px, 3fr)",
    isOptional: true,
    className: "secondary",
    render: ({ description, query, evidence }) => (
      <span title={query}>
        {description || NO_VALUE}{" "}
        {query && <Link href={() => queryHref({ language: "promql", query })}>Query</Link>}
        {evidence && (
          <>
            <br />
            {capitalize(evidence.description)} {evidence.query && <EvidenceLink evidence={evidence} />}
          </>
        )}
      </span>
    ),
  },
];

interface ChecksPanelProps {
  entity: EntityId;
  metrics?: readonly EntityMetric[];
  note?: string;
}

export function ChecksPanel({ entity, metrics = [], note }: ChecksPanelProps): ReactNode {
  const { kind, name, namespace, environment } = entity;
  const id = { kind, name, namespace, environment };
  const { query: inspection, findings, timeMs } = useFindings([entity]);
  const query = useApiOnce<CheckList>({ path: "/api/v1/checks", params: { ...id, time: timeMs / 1000 } });
  const time = formatDateTime(timeMs, useTimeZone());
  const isAdmin = useIsAdmin();
  const isExpanded = useParam("checks") === "all";
  const [edited, setEdited] = useState<CheckRow>();

  const isPartial = inspection.response?.warnings.some(isIncompleteWarning) ?? true;
  const isComplete = !inspection.isLoading && !inspection.error && !isPartial;

  // The inspection is up to a minute older than the charts, whose values the table must not contradict.
  const checks = (query.response?.data.checks ?? []).map((check) => ({
    ...check,
    value: metrics.find(({ title }) => title === check.name)?.value ?? check.value,
  }));
  const rows = toCheckRows(checks, findings, isComplete, metrics.filter(isHigh)).map((row): ExplainedRow => {
    const finding = findings.find(({ check }) => check === row.name);
    return row.value === undefined ? { ...row, evidence: finding?.evidence[0] } : row;
  });
  if (query.response?.warnings.length === 0 && rows.length === 0) return null;

  const collapsed = rows.filter(
    (row, index) =>
      index < COLLAPSED_ROWS || row.is_disabled || findings.some(({ check }) => check === row.name),
  );
  const expander = collapsed.length < rows.length && (
    <Button
      variant="quiet"
      onPress={() => setParams({ checks: isExpanded ? undefined : "all" }, { replace: true })}
    >
      {isExpanded ? "Show fewer" : `Show all ${rows.length}`}
    </Button>
  );
  const actionColumn: TableColumn<CheckRow> = {
    header: "Action",
    width: "72px",
    render: (row) => (
      <button type="button" className="button small" onClick={() => setEdited(row)}>
        {formatAction(row)}
      </button>
    ),
  };
  return (
    <>
      <QueryPanel
        title="Checks"
        className="checks"
        note={[note, `Inspected at ${time}`].filter(Boolean).join(" · ")}
        actions={expander}
        isFlush
        query={query}
        supportingQueries={[inspection]}
        skeletonHeight={168}
      >
        {() => (
          <DataTable
            label="Checks"
            columns={isAdmin ? [...COLUMNS, actionColumn] : COLUMNS}
            rows={isExpanded ? rows : collapsed}
            rowKey={(row) => row.name}
            sortParam="sortChecks"
            isWrapping
          />
        )}
      </QueryPanel>
      {edited && (
        <ChangeDialog
          title={`${formatAction(edited)} check`}
          submitLabel={formatAction(edited)}
          request={{
            path: "/api/v1/checks/disabled",
            method: edited.is_disabled ? "DELETE" : "PUT",
            params: { ...id, check: edited.name },
          }}
          onSuccess={() => reloadPaths("/api/v1/checks", "/api/v1/inspect")}
          onClose={() => setEdited(undefined)}
        >
          <p>
            The <strong>{edited.name}</strong> check of <strong>{name}</strong> will{" "}
            {edited.is_disabled
              ? "open incidents again."
              : "open no incidents. Its findings will have the severity Info."}
          </p>
        </ChangeDialog>
      )}
    </>
  );
}
