// The table of SLOs, the most urgent first.

import type { ReactElement } from "react";
import type { Slo } from "../../api/generated";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { EntityLink } from "../../components/EntityLink";
import { Badge, ShareBar } from "../../components/status";
import { formatOptional, NO_VALUE } from "../../lib/format";
import { clamp } from "../../lib/numbers";
import { entityHref } from "../../state/links";
import { openHref } from "../../state/url";
import { describeScope, formatBudget, formatCompliance, sloHealth } from "./slos";
import "./slos.css";

const LOW_BUDGET = 0.25;

export function SloBadge({ slo }: { slo: Slo }): ReactElement {
  const { label, tone } = sloHealth(slo);
  return <Badge tone={tone}>{label}</Badge>;
}

function renderBudget({ status }: Slo): ReactElement | string {
  if (status?.compliance === undefined) return NO_VALUE;

  const share = status.budget_remaining;
  return (
    <div className="slo-budget">
      <ShareBar share={clamp(share, 0, 1)} color={share < LOW_BUDGET ? "--error" : "--series-0"} />
      <span className={share < 0 ? "text-error" : ""}>{formatBudget(share)}</span>
    </div>
  );
}

const COLUMNS: readonly TableColumn<Slo>[] = [
  {
    header: "Health",
    width: "104px",
    sortValue: (slo) => sloHealth(slo).urgency,
    render: (slo) => <SloBadge slo={slo} />,
  },
  {
    header: "SLO",
    width: "minmax(80px, 1fr)",
    sortValue: ({ name }) => name,
    render: ({ name }) => <EntityLink entity={{ kind: "slo", name }} />,
  },
  textColumn("Events", "1fr", ({ definition }) => describeScope(definition), { isOptional: true }),
  {
    header: "Objective",
    width: "112px",
    isNumeric: true,
    isOptional: true,
    sortValue: ({ definition }) => definition.objective,
    render: ({ definition }) => `${definition.objective}% in ${definition.period}`,
  },
  {
    header: "Good events",
    width: "88px",
    isNumeric: true,
    isOptional: true,
    sortValue: ({ status }) => status?.compliance,
    render: ({ status }) => formatOptional(status?.compliance, formatCompliance),
  },
  {
    header: "Budget left",
    width: "minmax(88px, 0.5fr)",
    isNumeric: true,
    sortValue: ({ status }) => status?.budget_remaining,
    render: renderBudget,
  },
];

export function SloTable({ slos, maxHeight }: { slos: readonly Slo[]; maxHeight?: number }): ReactElement {
  return (
    <DataTable
      label="SLOs"
      columns={COLUMNS}
      rows={slos.toSorted((a, b) => sloHealth(b).urgency - sloHealth(a).urgency)}
      rowKey={({ name }) => name}
      sortParam="sortSlos"
      maxHeight={maxHeight}
      onRowAction={({ name }) => openHref(entityHref({ kind: "slo", name }))}
    />
  );
}
