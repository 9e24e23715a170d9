// The columns of the tables of shards, data nodes, metadata members and other processes.

import type { ReactElement } from "react";
import type { MemberView, NodeView, ProcessView, ShardView } from "../../api/generated";
import { textColumn } from "../../components/columns";
import type { TableColumn } from "../../components/DataTable";
import { Badge, type Tone } from "../../components/status";
import { formatBytes, NO_VALUE, pluralize } from "../../lib/format";
import { formatElapsed } from "../../lib/time";
import { SHARD_STATES, shardState } from "./cluster";
import { numberColumn, RatioCell } from "./columns";

interface StateDescription {
  label: string;
  tone: Tone;
  detail?: string;
}

function stateColumn<Row>(width: string, describe: (row: Row) => StateDescription): TableColumn<Row> {
  function render(row: Row): ReactElement {
    const { label, tone, detail } = describe(row);
    return (
      <span className="row" title={detail}>
        <Badge tone={tone}>{label}</Badge>
        <span className="secondary truncate">{detail}</span>
      </span>
    );
  }
  return { header: "State", width, render };
}

function describeUnreachable(ageMs: number | null, ...notes: string[]): StateDescription {
  const details = [ageMs === null ? "" : `for ${formatElapsed(ageMs)}`, ...notes];
  return { label: "Unreachable", tone: "error", detail: details.filter(Boolean).join(", ") };
}

function describeNode(node: NodeView): StateDescription {
  const { drain, gone_in_ms: goneInMs } = node;
  const drainProgress = drain ? `${drain.left} of ${pluralize(drain.of, "replica")} left` : "";
  if (!node.alive) {
    const hasReplicas = node.copies + node.joining + node.waiting > 0;
    return describeUnreachable(
      node.heartbeat_age_ms,
      goneInMs && hasReplicas ? `replaced in ${formatElapsed(goneInMs)}` : "",
      drainProgress,
    );
  }
  if (node.demotion)
    return { label: "Demoted", tone: "warning", detail: node.demotion.reason.replace("_", " ") };
  if (!node.draining) return { label: "Up", tone: "ok" };
  if (drain?.left === 0) return { label: "Drained", tone: "ok", detail: "holds no replicas" };
  return { label: "Draining", tone: "accent", detail: drainProgress };
}

function describeMember({ leader, answers, heard_age_ms }: MemberView): StateDescription {
  return leader || answers ? { label: "Up", tone: "ok" } : describeUnreachable(heard_age_ms);
}

function renderDisk({ disk_free_bytes: free, disk_total_bytes: total }: NodeView): ReactElement | string {
  return free === null || !total ? (
    NO_VALUE
  ) : (
    <div title={`Disk size: ${formatBytes(total)}`}>
      <RatioCell ratio={1 - free / total} isLimit />
    </div>
  );
}

const ZONE_COLUMN = textColumn<NodeView | ProcessView>("Zone", "minmax(48px, 0.5fr)", ({ zone }) => zone);
const VERSION_COLUMN = textColumn<NodeView | ProcessView>("Version", "56px", ({ version }) => version);

function addressColumn<Row>(address: (row: Row) => string): TableColumn<Row> {
  return {
    ...textColumn("Address", "minmax(120px, 1fr)", address),
    render: (row) => <code title={address(row)}>{address(row)}</code>,
  };
}

export const SHARD_COLUMNS: readonly TableColumn<ShardView>[] = [
  textColumn("Shard", "48px", ({ shard }) => String(shard)),
  stateColumn("96px", (shard) => SHARD_STATES[shardState(shard)]),
  textColumn("Primary node", "96px", ({ primary }) => String(primary || "")),
  textColumn("In-sync nodes", "96px", ({ in_sync }) => in_sync.join(", ")),
  textColumn("Joining nodes", "96px", ({ joining }) => joining.join(", ")),
  textColumn("Details", "minmax(240px, 1fr)", ({ todo }) => todo.join("; ")),
  numberColumn("Series", ({ series }) => series),
];

export const NODE_COLUMNS: readonly TableColumn<NodeView>[] = [
  textColumn("Node", "48px", ({ id }) => String(id)),
  stateColumn("minmax(160px, 2fr)", describeNode),
  addressColumn(({ rpc }) => rpc),
  ZONE_COLUMN,
  VERSION_COLUMN,
  numberColumn("Primaries", ({ primaries }) => primaries),
  { ...numberColumn("In sync", ({ copies }) => copies), width: "56px" },
  {
    ...numberColumn("Joining", ({ joining, waiting }) => joining + waiting),
    width: "56px",
    render: ({ joining, waiting }) => (waiting > 0 ? `${joining} of ${joining + waiting}` : joining),
  },
  { ...numberColumn("Leaving", ({ leaving }) => leaving), width: "56px" },
  numberColumn("Series", ({ series }) => series),
  numberColumn("Stored", (node) => node.disk_used_bytes, formatBytes),
  numberColumn("Free", (node) => node.disk_free_bytes, formatBytes),
  { header: "Disk usage", width: "minmax(104px, 1fr)", render: renderDisk },
];

export const MEMBER_COLUMNS: readonly TableColumn<MemberView>[] = [
  textColumn("Member", "48px", ({ id }) => String(id)),
  stateColumn("minmax(160px, 1fr)", describeMember),
  addressColumn(({ rpc }) => rpc),
  textColumn("Role", "64px", ({ leader, voter }) => (leader ? "Leader" : voter ? "Voter" : "Learner")),
];

export const PROCESS_COLUMNS: readonly TableColumn<ProcessView>[] = [
  textColumn("Role", "72px", ({ role }) => role),
  addressColumn(({ http }) => http),
  ZONE_COLUMN,
  VERSION_COLUMN,
  numberColumn(
    "Heartbeat",
    (process) => process.heartbeat_age_ms,
    (ageMs) => `${formatElapsed(ageMs)} ago`,
  ),
];
