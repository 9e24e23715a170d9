// The table of agents, and the details of the selected agent.

import type { ReactElement } from "react";
import type { AgentReport, AgentStatus, ConfigStatus } from "../../api/generated";
import { Age } from "../../components/Age";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { PropertyList } from "../../components/PropertyList";
import { SidePanel } from "../../components/SidePanel";
import { Badge, Notice, type Tone } from "../../components/status";
import { capitalize } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { currentHref, setParams, useParam } from "../../state/url";

const TONES: Record<AgentStatus | ConfigStatus, Tone> = {
  healthy: "ok",
  unhealthy: "error",
  silent: "warning",
  disconnected: "neutral",
  applied: "ok",
  failed: "error",
  pending: "accent",
  none: "neutral",
};

function StatusBadge({ status }: { status: keyof typeof TONES }): ReactElement {
  return <Badge tone={TONES[status]}>{capitalize(status)}</Badge>;
}

function statusColumn(header: string, field: "status" | "config_status"): TableColumn<AgentReport> {
  return {
    header,
    width: "108px",
    render: (agent) => <StatusBadge status={agent[field]} />,
    sortValue: (agent) => agent[field],
  };
}

function describePolicy({ policy, revision }: AgentReport): string {
  return policy ? `${policy}, revision ${revision}` : "";
}

const COLUMNS: readonly TableColumn<AgentReport>[] = [
  statusColumn("Health", "status"),
  textColumn("Service", "minmax(64px, 1.5fr)", ({ service }) => service),
  textColumn("Instance", "minmax(64px, 2fr)", ({ instance, uid }) => instance || uid, { isOptional: true }),
  textColumn("Environment", "minmax(64px, 1.2fr)", ({ environment }) => environment, { isOptional: true }),
  textColumn("Version", "80px", ({ version }) => version, { isOptional: true }),
  statusColumn("Configuration", "config_status"),
  textColumn("Policy", "minmax(64px, 2fr)", describePolicy, { isOptional: true }),
  {
    header: "Last error",
    width: "minmax(64px, 2.5fr)",
    render: ({ error }) => <span className="text-error">{error}</span>,
    isOptional: true,
  },
  {
    header: "Last contact",
    width: "104px",
    render: ({ last_seen_ms }) => <Age time={last_seen_ms / 1000} />,
    sortValue: ({ last_seen_ms }) => last_seen_ms,
    isNumeric: true,
    isOptional: true,
  },
];

export function AgentTable({ agents }: { agents: readonly AgentReport[] }): ReactElement {
  const selectedUid = useParam("agent");
  return (
    <DataTable
      label="Agents"
      columns={COLUMNS}
      rows={agents}
      rowKey={({ uid }) => uid}
      sortParam="sort"
      isRowSelected={({ uid }) => uid === selectedUid}
      onRowAction={({ uid }) => setParams({ agent: uid, details: "" })}
    />
  );
}

export function AgentDetails({ agent }: { agent: AgentReport }): ReactElement {
  const properties = Object.entries({
    Service: agent.service,
    Environment: agent.environment,
    Instance: agent.instance,
    Host: agent.host,
    Version: agent.version,
    Policy: describePolicy(agent),
    Configuration: agent.config_status,
    "Last contact": formatDateTime(agent.last_seen_ms, useTimeZone()),
    UID: agent.uid,
  });
  const policyHref = (): string => currentHref({ details: agent.policy ?? "", agent: "" });
  return (
    <SidePanel
      label="Agent"
      title={agent.instance || agent.uid}
      actions={<StatusBadge status={agent.status} />}
      onClose={() => setParams({ agent: "" })}
    >
      {agent.error && <Notice tone="error">Last error: {agent.error}</Notice>}
      <PropertyList
        properties={properties.filter(([, value]) => value)}
        renderValue={(name, value) =>
          name === "Policy" ? <Link href={policyHref}>{value}</Link> : undefined
        }
      />
    </SidePanel>
  );
}
