//! Builds a [`ClusterView`] from the metadata service's status response: shard states, replication lag and
//! replica counts.

use std::collections::{BTreeMap, HashMap, HashSet};

use tricord_wire::proto::metadata as pb;

use crate::disk::DiskUsage;
use crate::{
    ClusterView, DemotionView, DrainView, HealthLevel, MemberView, NodeView, ProcessView, ShardSnapshotView,
    ShardState, ShardView, TenantView, UpgradeView, summary,
};

/// A metadata member counts as reachable if it responded to the leader within this time. The leader contacts
/// each member several times per second.
const LIVENESS_TIMEOUT_MS: u64 = 3_000;

/// The status response, with lookup tables for its nodes and replicas.
struct StatusIndex<'a> {
    status: &'a pb::MetadataStatusResponse,
    map: pb::ShardMap,
    alive: HashSet<u64>,
    demoted: HashSet<u64>,
    reports: HashMap<u64, &'a pb::NodeReport>,
    replicas: HashMap<(u64, u32), &'a pb::ReplicaReport>,
}

impl ClusterView {
    /// Builds the view from the metadata service's status response.
    #[must_use]
    pub fn new(status: &pb::MetadataStatusResponse) -> Self {
        let index = StatusIndex::new(status);
        let shards: Vec<ShardView> = index.map.shards.iter().map(|shard| index.shard_view(shard)).collect();
        let nodes: Vec<NodeView> =
            index.map.nodes.iter().map(|node| index.node_view(node, &shards)).collect();
        let mut shard_states = BTreeMap::new();
        for shard in &shards {
            *shard_states.entry(shard.state).or_insert(0) += 1;
        }
        let mut view = Self {
            cluster_id: index.map.cluster_id.clone(),
            version: index.map.version,
            replicas: index.map.replicas,
            min_insync: index.map.min_insync,
            leader: status.leader,
            term: status.raft_term,
            level: HealthLevel::Ok,
            headline: String::new(),
            notes: Vec::new(),
            shard_states,
            copies_joining: shards.iter().map(|shard| shard.joining.len()).sum(),
            copies_waiting: nodes.iter().filter(|node| node.alive).map(|node| node.waiting).sum(),
            members: member_views(status),
            nodes,
            shards,
            processes: status.processes.iter().map(process_view).collect(),
            tenants: status.tenants.iter().map(tenant_view).collect(),
            format_level: index.map.format_level,
            upgrade: UpgradeView::new(status),
        };
        summary::summarize(&mut view, status, &index.map);
        view
    }

    /// Returns the number of shards in `state`.
    #[must_use]
    pub fn count(&self, state: ShardState) -> usize {
        self.shard_states.get(&state).copied().unwrap_or(0)
    }
}

impl<'a> StatusIndex<'a> {
    fn new(status: &'a pb::MetadataStatusResponse) -> Self {
        let map = status.map.clone().unwrap_or_default();
        let replicas = status.reports.iter();
        let replicas = replicas
            .flat_map(|node| node.replicas.iter().map(|replica| ((node.node, replica.shard), replica)));
        Self {
            status,
            alive: map.nodes.iter().filter(|node| node.alive).map(|node| node.node).collect(),
            demoted: map.nodes.iter().filter(|node| node.demotion.is_some()).map(|node| node.node).collect(),
            map,
            reports: status.reports.iter().map(|report| (report.node, report)).collect(),
            replicas: replicas.collect(),
        }
    }

    /// Returns the nodes on which placement wants the shard's replicas.
    fn target_nodes(&self, shard: &pb::ShardConfig) -> &[u64] {
        self.status.homes.get(shard.shard as usize).map(|homes| homes.nodes.as_slice()).unwrap_or_default()
    }

    fn lag(&self, shard: &pb::ShardConfig, node: u64) -> Option<u64> {
        let durable = |node: u64| self.replicas.get(&(node, shard.shard)).map(|replica| replica.durable_seq);
        Some(durable(shard.primary)?.saturating_sub(durable(node)?))
    }

    /// Returns the node and the number of snapshot bytes that it has received, if a transfer is in progress.
    fn snapshot_progress(&self, shard: &pb::ShardConfig, node: u64) -> Option<(u64, u64)> {
        let bytes = self.replicas.get(&(node, shard.shard))?.arrived_bytes;
        (bytes > 0).then_some((node, bytes))
    }

    /// Returns the primary's reports about its joining replicas.
    fn snapshot_views(&self, shard: &pb::ShardConfig) -> BTreeMap<u64, ShardSnapshotView> {
        let Some(primary) = self.replicas.get(&(shard.primary, shard.shard)) else { return BTreeMap::new() };
        let view = |report: &pb::SnapshotReport| ShardSnapshotView {
            estimated_bytes: report.estimated_bytes,
            attempt: report.restarts.saturating_add(1),
            restart_reason: report.restart_reason.clone(),
            resumes: report.resumes,
        };
        let reports = primary.snapshots.iter().filter(|report| shard.joining.contains(&report.node));
        reports.map(|report| (report.node, view(report))).collect()
    }

    fn shard_state(&self, shard: &pb::ShardConfig) -> ShardState {
        let live = shard.in_sync.iter().filter(|node| self.alive.contains(node)).count();
        match live {
            0 => ShardState::Down,
            _ if !self.alive.contains(&shard.primary) => ShardState::NoPrimary,
            _ if live < self.map.min_insync as usize => ShardState::ReadOnly,
            _ if live < self.map.replicas as usize => ShardState::Degraded,
            _ => ShardState::Ok,
        }
    }

    fn shard_view(&self, shard: &pb::ShardConfig) -> ShardView {
        let target_nodes = self.target_nodes(shard);
        let replica_nodes = shard.in_sync.iter().chain(&shard.joining);
        let has_replica = |node: &u64| shard.in_sync.contains(node) || shard.joining.contains(node);
        let mut view = ShardView {
            shard: shard.shard,
            epoch: shard.epoch,
            primary: shard.primary,
            in_sync: shard.in_sync.clone(),
            joining: shard.joining.clone(),
            waiting: target_nodes.iter().copied().filter(|node| !has_replica(node)).collect(),
            leaving: shard.in_sync.iter().copied().filter(|node| !target_nodes.contains(node)).collect(),
            state: self.shard_state(shard),
            lag: replica_nodes.map(|node| (*node, self.lag(shard, *node))).collect(),
            arrived_bytes: shard
                .joining
                .iter()
                .filter_map(|node| self.snapshot_progress(shard, *node))
                .collect(),
            snapshots: self.snapshot_views(shard),
            series: self.replicas.get(&(shard.primary, shard.shard)).map(|replica| replica.series),
            todo: Vec::new(),
        };
        view.todo = summary::pending_steps(&view, &self.alive, &self.demoted);
        view
    }

    fn node_view(&self, node: &pb::NodeInfo, shards: &[ShardView]) -> NodeView {
        let address = node.address.clone().unwrap_or_default();
        let report = self.reports.get(&node.node);
        let count = |list: fn(&ShardView) -> &[u64]| {
            shards.iter().filter(|shard| list(shard).contains(&node.node)).count()
        };
        let is_data_node = matches!(address.role.as_str(), "querier" | "all");
        let absent = self.status.absent.iter().find(|absent| absent.node == node.node && !node.alive);
        let disk = report.and_then(|report| {
            DiskUsage::from_reported(report.disk_total_bytes, report.disk_free_bytes, report.disk_used_bytes)
        });
        let drain = self.status.drains.iter().find(|drain| drain.node == node.node && node.draining);
        NodeView {
            id: node.node,
            role: address.role,
            rpc: address.rpc,
            http: address.http,
            zone: address.zone,
            version: address.version,
            alive: node.alive,
            draining: node.draining,
            demotion: node
                .demotion
                .clone()
                .map(|pb::Demotion { reason, detail }| DemotionView { reason, detail }),
            stores: is_data_node,
            heartbeat_age_ms: report.map(|report| report.heartbeat_age_ms),
            disk_used_bytes: report.map(|report| report.disk_used_bytes),
            disk_free_bytes: report.map(|report| report.disk_free_bytes),
            disk_total_bytes: disk.map(|disk| disk.total),
            disk_room_bytes: disk.filter(|_| is_data_node).map(|disk| disk.available_bytes()),
            gone_in_ms: absent.map(|absent| absent.gone_in_ms),
            primaries: shards.iter().filter(|shard| shard.primary == node.node).count(),
            copies: count(|shard| &shard.in_sync),
            joining: count(|shard| &shard.joining),
            waiting: count(|shard| &shard.waiting),
            leaving: count(|shard| &shard.leaving),
            series: report.map(|report| active_series(report, shards)),
            drain: drain.map(|drain| DrainView {
                left: drain.remaining,
                of: drain.began_with,
                waits_for: drain.waits_for.clone(),
            }),
        }
    }
}

/// Sums the active series of the replicas that the shard map still assigns to the node. Node reports can be
/// slightly older than the map.
fn active_series(report: &pb::NodeReport, shards: &[ShardView]) -> u64 {
    let has_replica =
        |shard: &ShardView| shard.in_sync.contains(&report.node) || shard.joining.contains(&report.node);
    let replicas = report.replicas.iter();
    let replicas = replicas.filter(|replica| shards.get(replica.shard as usize).is_some_and(has_replica));
    replicas.map(|replica| replica.series).sum()
}

fn process_view(report: &pb::ProcessReport) -> ProcessView {
    let address = report.address.clone().unwrap_or_default();
    ProcessView {
        role: address.role,
        http: address.http,
        zone: address.zone,
        version: address.version,
        heartbeat_age_ms: report.heartbeat_age_ms,
    }
}

fn tenant_view(usage: &pb::TenantUse) -> TenantView {
    TenantView {
        tenant: usage.tenant.clone(),
        series: usage.series,
        items_per_s: usage.items_per_s,
        refused: usage.refused.iter().map(|rejected| (rejected.reason.clone(), rejected.items)).collect(),
    }
}

fn member_views(status: &pb::MetadataStatusResponse) -> Vec<MemberView> {
    let view = |member: &pb::MemberStatus| MemberView {
        id: member.member,
        rpc: member.rpc.clone(),
        voter: member.voter,
        leader: member.member == status.leader,
        heard_age_ms: member.heard_age_ms,
        answers: member.heard_age_ms.is_some_and(|age_ms| age_ms <= LIVENESS_TIMEOUT_MS),
    };
    status.members.iter().map(view).collect()
}
