//! Prometheus metrics of a metadata member.

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tricord_metadata_client::namespaces::NOTIFICATIONS;
use tricord_runtime::Metrics;

use crate::raft::LeaderStatus;
use crate::state::ClusterState;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct NodeFaultLabels {
    node_id: u64,
    address: String,
    reason: String,
}

pub(crate) struct MemberMetrics {
    out_of_service: Family<NodeFaultLabels, Gauge>,
    /// The series in `out_of_service`.
    node_faults: Mutex<Vec<NodeFaultLabels>>,
    term: Gauge,
    leader: Gauge,
    is_leader: Gauge,
    applied_index: Gauge,
    nodes: Gauge,
    nodes_alive: Gauge,
    map_version: Gauge,
    shards_without_primary: Gauge,
    shards_under_replicated: Gauge,
    shards_read_only: Gauge,
    members: Gauge,
    members_silent: Gauge,
    format_level: Gauge,
    rule_groups: Gauge,
    rulers: Gauge,
    record_bytes: Gauge,
    pub(crate) scrapers: Gauge,
    pub(crate) setting_conflicts: Gauge,
    pub(crate) proposals_accepted: Counter,
    pub(crate) proposals_rejected: Counter,
    pub(crate) heartbeats: Counter,
    pub(crate) watches: Gauge,
    pub(crate) commands_queued: Gauge,
}

impl MemberMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let gauge = |name: &str, help: &str| metrics.gauge(&format!("tricord_metadata_{name}"), help);
        let counter = |name: &str, help: &str| metrics.counter(&format!("tricord_metadata_{name}"), help);
        Self {
            out_of_service: metrics.family(
                "tricord_metadata_node_out_of_service",
                "1 for each data node that is dead or demoted; reported by the leader",
            ),
            node_faults: Mutex::default(),
            term: gauge("term", "Current Raft term"),
            leader: gauge("leader", "Member ID of the Raft leader, or 0 if unknown"),
            is_leader: gauge("is_leader", "1 if this member is the Raft leader, otherwise 0"),
            applied_index: gauge("applied_index", "Index of the last applied Raft log entry"),
            nodes: gauge("nodes", "Registered processes"),
            nodes_alive: gauge("nodes_alive", "Registered processes that are sending heartbeats"),
            map_version: gauge("map_version", "Version of the shard map"),
            shards_without_primary: gauge(
                "shards_without_live_primary",
                "Shards whose primary is missing or dead",
            ),
            shards_under_replicated: gauge(
                "shards_under_replicated",
                "Shards with fewer live in-sync replicas than the replication factor",
            ),
            shards_read_only: gauge(
                "shards_read_only",
                "Shards with fewer live in-sync replicas than min_insync, which cannot accept writes",
            ),
            members: gauge(
                "members",
                "Members of the metadata group; reported by the leader, 0 on other members",
            ),
            members_silent: gauge(
                "members_silent",
                "Members that have not responded to the leader for several seconds",
            ),
            format_level: gauge(
                "format_level",
                "Format level of the cluster, which rises when an upgrade is finalized",
            ),
            rule_groups: gauge("rule_groups", "Rule groups of all tenants"),
            rulers: gauge("rulers", "Processes that evaluate rules"),
            record_bytes: gauge("notification_state_bytes", "Size of the notification state of all tenants"),
            setting_conflicts: gauge(
                "setting_conflicts",
                "Settings that differ between processes but must be equal; reported by the leader",
            ),
            scrapers: gauge("scrapers", "Processes that scrape targets; reported by the leader"),
            proposals_accepted: counter(
                "proposals_accepted",
                "Shard configuration changes proposed by primaries that were accepted",
            ),
            proposals_rejected: counter(
                "proposals_refused",
                "Shard configuration changes proposed by primaries that were rejected",
            ),
            heartbeats: counter("heartbeats", "Node heartbeats that this member received as leader"),
            watches: gauge("watches", "Open shard map watches"),
            commands_queued: gauge(
                "commands_queued",
                "Proposals and registrations that wait for the Raft log",
            ),
        }
    }

    /// Updates the gauges for the Raft status and the cluster state.
    pub(crate) fn update(&self, leadership: &LeaderStatus, state: &ClusterState) {
        self.term.set(leadership.term as i64);
        self.leader.set(leadership.leader as i64);
        self.is_leader.set(i64::from(leadership.is_leader));
        self.applied_index.set(leadership.applied as i64);

        self.nodes.set(state.nodes.len() as i64);
        self.nodes_alive.set(state.nodes.values().filter(|node| node.info.alive).count() as i64);
        self.map_version.set(state.version as i64);
        self.update_node_faults(leadership, state);

        let without_primary =
            state.shards.iter().filter(|shard| !shard.primary.is_some_and(|node| state.is_alive(node)));
        self.shards_without_primary.set(without_primary.count() as i64);

        let count_live =
            |nodes: &[tricord_model::NodeId]| nodes.iter().filter(|node| state.is_alive(**node)).count();
        let under_replicated =
            state.shards.iter().filter(|shard| count_live(&shard.in_sync) < state.replicas as usize);
        self.shards_under_replicated.set(under_replicated.count() as i64);
        let read_only =
            state.shards.iter().filter(|shard| count_live(&shard.in_sync) < state.min_insync as usize);
        self.shards_read_only.set(read_only.count() as i64);

        self.format_level.set(i64::from(state.format_level));
        self.rule_groups.set(state.rules.groups.len() as i64);
        self.rulers.set(state.rules.rulers.len() as i64);
        self.record_bytes.set(state.records.bytes(&NOTIFICATIONS) as i64);
    }

    fn update_node_faults(&self, leadership: &LeaderStatus, state: &ClusterState) {
        // A drained node is expected to stop.
        let nodes = state.data_nodes().filter(|node| leadership.is_leader && (node.alive || !node.draining));
        let faults: Vec<NodeFaultLabels> = nodes
            .filter_map(|node| {
                let reason = node.demotion.as_ref().map(|demotion| demotion.reason.as_str());
                let reason = reason.or((!node.alive).then_some("dead"))?.to_owned();
                Some(NodeFaultLabels { node_id: node.id.0, address: node.rpc.clone(), reason })
            })
            .collect();

        let mut published = self.node_faults.lock();
        if *published != faults {
            self.out_of_service.clear();
            faults.iter().for_each(|labels| _ = self.out_of_service.get_or_create(labels).set(1));
            *published = faults;
        }
    }

    /// Sets the number of members and of unresponsive members. Only the leader knows them.
    pub(crate) fn update_members(&self, members: usize, unresponsive: usize) {
        self.members.set(members as i64);
        self.members_silent.set(unresponsive as i64);
    }
}
