// The checks of an entity with their status and normal range. An admin can turn a check off.

import { CircleCheck } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { CheckList, EntityId } from "../../api/generated";
import { reloadPaths, useApiOnce } from "../../api/useApi";
import { isIncompleteWarning } from "../../api/warnings";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { metricFormatter } from "../../components/EntityMetricValue";
import { SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Badge } from "../../components/status";
import { NO_VALUE } from "../../lib/format";
import { queryHref } from "../../state/links";
import { useIsAdmin } from "../../state/session";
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
  if (status === "critical" || status === "warning" || status === "info")
    return <SeverityBadge severity={status} />;
  return <Badge {...(status === "OK" && { tone: "ok", icon: CircleCheck })}>{status}</Badge>;
}

const COLUMNS: TableColumn<CheckRow>[] = [
  { header: "Status", width: "80px", render: renderStatus },
  textColumn("Check", "minmax(104px, 1fr)", ({ name }) => name),
  {
    header: "Current",
    width: "minmax(56px, 76px)",
    isNumeric: true,
    render: (row) => (
      <span className={isOutOfRange(row) ? "text-warning" : ""}>{formatValue(row, row.value)}</span>
    ),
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
    render: ({ description, query }) => (
      <span title={query}>
        {description || NO_VALUE}{" "}
        {query && <Link href={() => queryHref({ language: "promql", query })}>Query</Link>}
      </span>
    ),
  },
];

export function ChecksPanel({ entity, note }: { entity: EntityId; note?: string }): ReactNode {
  const { kind, name, namespace, environment } = entity;
  const id = { kind, name, namespace, environment };
  const { query: inspection, findings, timeMs } = useFindings([entity]);
  const query = useApiOnce<CheckList>({ path: "/api/v1/checks", params: { ...id, time: timeMs / 1000 } });
  const isAdmin = useIsAdmin();
  const isExpanded = useParam("checks") === "all";
  const [edited, setEdited] = useState<CheckRow>();

  const isPartial = inspection.response?.warnings.some(isIncompleteWarning) ?? true;
  const isComplete = !inspection.isLoading && !inspection.error && !isPartial;
  const rows = toCheckRows(query.response?.data.checks ?? [], findings, isComplete);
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
        note={note}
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
