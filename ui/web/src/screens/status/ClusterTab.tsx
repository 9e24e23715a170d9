// The state of the cluster: its problems first, then its nodes and processes.

import { Clock, Lock } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { ClusterView, HealthLevel } from "../../api/generated";
import { DataTable } from "../../components/DataTable";
import { Panel, QueryPanel } from "../../components/Panel";
import { Badge, EmptyState, Notice, type Tone } from "../../components/status";
import { formatCount, pluralize } from "../../lib/format";
import { formatClock } from "../../lib/time";
import { useIsClusterAdmin } from "../../state/session";
import { useTimeZone } from "../../state/timeRange";
import { groupShards, listDataNodes, SHARD_STATES } from "./cluster";
import { MEMBER_COLUMNS, NODE_COLUMNS, PROCESS_COLUMNS, SHARD_COLUMNS } from "./clusterColumns";
import { useClusterStatus } from "./useClusterStatus";

/** The header and eight rows. */
const SHARDS_HEIGHT = 252;
const LEVELS: Record<HealthLevel, { label: string; tone: Tone }> = {
  ok: { label: "Healthy", tone: "ok" },
  working: { label: "In progress", tone: "accent" },
  degraded: { label: "Degraded", tone: "warning" },
  trouble: { label: "Failing", tone: "error" },
};

export function ClusterTab(): ReactElement {
  if (useIsClusterAdmin()) return <Cluster />;
  return (
    <div className="panel">
      <EmptyState icon={Lock} title="The cluster status is for administrators">
        It needs the admin permission for all tenants. The other tabs show the data of your tenant.
      </EmptyState>
    </div>
  );
}

function Cluster(): ReactElement {
  const query = useClusterStatus();
  const updatedAt = formatClock(query.updatedAtMs, useTimeZone());
  const status = query.response?.data;
  return (
    <>
      {query.isStale && (
        <Notice tone="warning" icon={Clock}>
          <strong>Stale data.</strong> No update since {updatedAt}. Everything below shows the state at that
          time.
        </Notice>
      )}
      <div className={`stack ${query.isStale ? "status-stale" : ""}`}>
        <QueryPanel
          title="Cluster state"
          note={status && `as of ${updatedAt}`}
          query={query}
          skeletonHeight={68}
        >
          {(status) => <Summary status={status} />}
        </QueryPanel>
        {status && <ClusterTables status={status} />}
      </div>
    </>
  );
}

/** Returns one line for each message of the server, with its `commands` as code. */
function formatMessages(messages: readonly string[]): ReactNode[] {
  const text = messages.map((message) => message.charAt(0).toUpperCase() + message.slice(1)).join("\n");
  return [...text.matchAll(/`([^`]+)`|[^`]+/g)].map(({ 0: plain, 1: code, index }) =>
    code ? <code key={index}>{code}</code> : plain,
  );
}

function Summary({ status }: { status: ClusterView }): ReactElement {
  const { label, tone } = LEVELS[status.level];
  return (
    <div className="stack">
      <Notice tone={tone}>
        <strong>{label}.</strong> {formatMessages([status.headline, ...status.notes])}
      </Notice>
      <div className="row wrap">
        <span className="secondary">Shards</span>
        {groupShards(status.shards).map(({ state, shards }) => (
          <Badge key={state} tone={SHARD_STATES[state].tone}>
            {formatCount(shards.length)} {SHARD_STATES[state].label.toLowerCase()}
          </Badge>
        ))}
        <span className="status-about secondary">
          {pluralize(status.replicas, "replica")} per shard · a write needs {status.min_insync} · shard map
          version {formatCount(status.version)} · cluster <code>{status.cluster_id}</code>
        </span>
      </div>
      <div className="secondary">{formatMessages([status.upgrade.message])}</div>
    </div>
  );
}

function ClusterTables({ status }: { status: ClusterView }): ReactElement {
  const shards = groupShards(status.shards).flatMap((group) => group.shards);
  const nodes = listDataNodes(status.nodes);
  const { members, processes } = status;
  return (
    <>
      <Panel title="Shards" note={formatCount(shards.length)} isFlush>
        <DataTable
          label="Shards"
          columns={SHARD_COLUMNS}
          rows={shards}
          rowKey={({ shard }) => String(shard)}
          sortParam="shard_sort"
          maxHeight={SHARDS_HEIGHT}
        />
      </Panel>
      <Panel title="Data nodes" note={formatCount(nodes.length)} isFlush>
        <DataTable
          label="Data nodes"
          columns={NODE_COLUMNS}
          rows={nodes}
          rowKey={({ id }) => String(id)}
          sortParam="node_sort"
        />
      </Panel>
      <div className="columns">
        <Panel title="Metadata members" note={formatCount(members.length)} isFlush>
          <DataTable
            label="Metadata members"
            columns={MEMBER_COLUMNS}
            rows={members}
            rowKey={({ id }) => String(id)}
            sortParam="member_sort"
          />
        </Panel>
        {processes.length > 0 && (
          <Panel title="Other processes" note={formatCount(processes.length)} isFlush>
            <DataTable
              label="Other processes"
              columns={PROCESS_COLUMNS}
              rows={processes}
              rowKey={({ role, http }) => `${role} ${http}`}
              sortParam="process_sort"
            />
          </Panel>
        )}
      </div>
    </>
  );
}
