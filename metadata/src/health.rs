//! Demotes data nodes that are alive but faulty, and readmits them.
//!
//! Every process reports the results of its probes, and `symptoms` compares the nodes with each other. This module
//! limits the number of demoted nodes, and keeps each one out of service until it has been healthy for a growing
//! backoff. A wrong decision costs redundancy but no data, because safety rests on leases and epochs.

mod symptoms;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_metadata_client::probes::HISTORY_INTERVALS;
use tricord_model::NodeId;
use tricord_routing::{Demotion, ShardConfig};
use tricord_wire::proto::metadata::HealthReport;

use crate::state::ClusterState;
use symptoms::{FaultKind, Symptom};

/// A report is ignored after this many report intervals.
const REPORT_TTL_INTERVALS: u64 = 3;
/// A node is flapping if it has repeated outages within this many report intervals.
const FLAP_WINDOW_INTERVALS: u64 = 60;
/// A slow probe counts as a complaint for this many report intervals.
const COMPLAINT_INTERVALS: usize = 2;
const MAX_BACKOFF_DOUBLINGS: u32 = 5;
/// The backoff is reset after this multiple of the initial backoff without a symptom.
const BACKOFF_RESET_FACTOR: u64 = 360;
/// One in this many data nodes may be demoted automatically, which is one of three zones.
const NODES_PER_DEMOTION: usize = 3;
/// A single process that cannot reach a node may itself be at fault.
const MIN_SILENCE_OBSERVERS: usize = 2;
const MAX_REPORTS: usize = 8192;

/// The thresholds of a [`HealthMonitor`].
#[derive(Clone, Copy, Debug)]
pub struct HealthTiming {
    /// The interval between two reports of a process.
    pub interval_ms: u64,
    /// A node that sends nothing for longer has had an outage.
    pub outage_ms: u64,
    /// A lower latency is never slow. 0 disables automatic demotion.
    pub slow_ms: u64,
    /// The time without symptoms after which a node's first demotion ends.
    pub backoff_ms: u64,
}

/// The recent outages and demotions of a data node.
#[derive(Default)]
struct NodeHistory {
    /// `None` before the first contact and after a graceful shutdown.
    last_contact_ms: Option<u64>,
    /// The end of the last outage or restart. Failed probes from before it are already explained.
    up_since_ms: u64,
    outage_ends_ms: Vec<u64>,
    flapped_ms: Option<u64>,
    last_symptom_ms: u64,
    /// The number of recent demotions.
    demotions: u32,
}

impl NodeHistory {
    /// Returns the time at which the node was found to be flapping, for one report interval after it.
    fn recent_flap_ms(&self, timing: HealthTiming, now_ms: u64) -> Option<u64> {
        self.flapped_ms.filter(|flapped_ms| now_ms <= flapped_ms + timing.interval_ms)
    }
}

/// The leader's view of the health of the data nodes. Only the resulting demotions are replicated.
pub struct HealthMonitor {
    timing: HealthTiming,
    /// The latest report from each address, with its time of arrival.
    reports: BTreeMap<String, (u64, HealthReport)>,
    nodes: BTreeMap<NodeId, NodeHistory>,
}

impl HealthMonitor {
    /// Creates a monitor without reports.
    #[must_use]
    pub fn new(timing: HealthTiming) -> Self {
        Self { timing, reports: BTreeMap::new(), nodes: BTreeMap::new() }
    }

    /// Records that the leader was not listening, so that the silence of the nodes is not their outage.
    pub fn reset_contacts(&mut self) {
        for node in self.nodes.values_mut() {
            node.last_contact_ms = None;
            node.outage_ends_ms.clear();
            node.flapped_ms = None;
        }
    }

    /// Records a heartbeat, or a registration if `is_restart` is set.
    pub fn on_contact(&mut self, node: NodeId, is_restart: bool, now_ms: u64) {
        let interval_ms = self.timing.interval_ms;
        let node = self.nodes.entry(node).or_default();
        let previous_ms = node.last_contact_ms.replace(now_ms);
        let had_outage = previous_ms.is_some_and(|previous_ms| now_ms > previous_ms + self.timing.outage_ms);
        if had_outage || is_restart || previous_ms.is_none() {
            node.up_since_ms = now_ms;
        }

        if had_outage {
            node.outage_ends_ms.retain(|end_ms| now_ms < end_ms + FLAP_WINDOW_INTERVALS * interval_ms);
            node.outage_ends_ms.push(now_ms);
            // A restart may have been the repair, so it gets another chance.
            let is_flapping = node.outage_ends_ms.len() > 1 + usize::from(is_restart);
            node.flapped_ms = is_flapping.then_some(now_ms);
        }
    }

    /// Records a graceful shutdown, which is not an outage.
    pub fn on_shutdown(&mut self, node: NodeId) {
        self.nodes.entry(node).or_default().last_contact_ms = None;
    }

    /// Records the report of any process.
    pub fn on_report(&mut self, report: HealthReport, now_ms: u64) {
        if self.nodes.contains_key(&NodeId(report.node)) {
            self.on_contact(NodeId(report.node), false, now_ms);
        }
        if self.reports.len() < MAX_REPORTS || self.reports.contains_key(&report.address) {
            self.reports.insert(report.address.clone(), (now_ms, report));
        }
    }

    /// Discards the report of a process that has started to shut down, so that its handover is not deferred.
    pub(crate) fn remove_report(&mut self, address: &str) {
        self.reports.remove(address);
    }

    /// Returns the faults that processes have found in themselves.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        let reports = self.reports.values().map(|(_, report)| report);
        reports
            .flat_map(|report| report.problems.iter().map(|problem| format!("{} {problem}", report.address)))
    }

    /// Returns the nodes that have not contacted this leader, and that several processes have not reached for as long as
    /// an outage. A new leader need not wait for their leases to expire.
    #[must_use]
    pub fn silent_nodes(&self, now_ms: u64) -> Vec<NodeId> {
        let HealthTiming { interval_ms, outage_ms, .. } = self.timing;
        let mut observers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (received_ms, report) in self.reports.values() {
            let age_ms = now_ms.saturating_sub(*received_ms);
            let pending = || report.suspects.iter().filter(|(_, results)| results.pending_ms >= interval_ms);
            if age_ms > interval_ms || symptoms::is_isolated(pending().count(), report.peers) {
                continue;
            }

            for (node, _) in
                pending().filter(|(_, results)| results.pending_ms.saturating_add(age_ms) >= outage_ms)
            {
                *observers.entry(NodeId(*node)).or_default() += 1;
            }
        }

        let has_contact = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.last_contact_ms.is_some());
        observers.retain(|id, count| *count >= MIN_SILENCE_OBSERVERS && !has_contact(id));
        observers.into_keys().collect()
    }

    /// Returns whether `proposed` removes a follower that seems healthier than its primary. A primary with a faulty
    /// network blames its followers, and would remove the replicas that must take over when it is demoted.
    #[must_use]
    pub fn should_defer(&self, state: &ClusterState, proposed: &ShardConfig) -> bool {
        let Some(current) = state.shards.get(proposed.shard.0 as usize) else { return false };
        let Some(primary) = current.primary else { return false };
        // The rejection of an invalid proposal has its own meaning.
        if self.timing.slow_ms == 0 || proposed.in_sync.len() < state.min_insync as usize {
            return false;
        }

        let is_slow = |latency_ms: &u64| *latency_ms > self.timing.slow_ms;
        let complaints = |node: NodeId| {
            let reports = self.reports.values().filter(|(_, report)| !state.is_demoted(NodeId(report.node)));
            reports
                .filter_map(move |(_, report)| {
                    Some((report.node, &report.suspects.get(&node.0)?.latencies_ms))
                })
                .filter(|(_, latencies_ms)| latencies_ms.iter().take(COMPLAINT_INTERVALS).any(is_slow))
        };
        // If a complaint has lasted for the whole history without a demotion, waiting longer does not help.
        let is_new = |latencies_ms: &[u64]| {
            latencies_ms.len() < HISTORY_INTERVALS
                || !latencies_ms.windows(COMPLAINT_INTERVALS).all(|window| window.iter().any(is_slow))
        };
        let observers =
            || complaints(primary).filter(|(_, latencies_ms)| is_new(latencies_ms)).map(|(node, _)| node);
        let is_left_alone = proposed.in_sync == [primary];

        let is_reporting = |node: &&NodeId| self.reports.values().any(|(_, report)| report.node == node.0);
        let removed = current.in_sync.iter().filter(|node| !proposed.in_sync.contains(node));
        removed.filter(|node| state.is_in_service(**node)).filter(is_reporting).any(|node| {
            // A single complaint may be the fault of its sender, so it protects only the last follower.
            observers().count() > complaints(*node).count().max(1)
                || (is_left_alone && observers().any(|observer| observer != node.0))
        })
    }

    /// Returns the demotions to set or to end.
    pub fn tick(&mut self, state: &ClusterState, now_ms: u64) -> Vec<(NodeId, Option<Demotion>)> {
        let ttl_ms = REPORT_TTL_INTERVALS * self.timing.interval_ms;
        self.reports.retain(|_, (received_ms, _)| now_ms < *received_ms + ttl_ms);
        self.nodes.retain(|id, _| state.nodes.contains_key(id));

        self.defer_flapping_until_alive(state, now_ms);

        let is_enabled = self.timing.slow_ms > 0 && state.nodes.len() > 1;
        let symptoms = if is_enabled { symptoms::find(self, state, now_ms) } else { BTreeMap::new() };
        let selected = self.select(state, &symptoms, now_ms);

        let mut changes = Vec::new();
        for info in state.data_nodes().filter(|info| info.alive && !is_manual(info.demotion.as_ref())) {
            let node = self.nodes.entry(info.id).or_default();
            if !selected.contains(&info.id) {
                changes.extend(info.demotion.as_ref().map(|_| (info.id, None)));
                continue;
            }
            let Some(symptom) = symptoms.get(&info.id) else { continue };

            if info.demotion.is_none() {
                let is_repeated =
                    now_ms < node.last_symptom_ms + self.timing.backoff_ms * BACKOFF_RESET_FACTOR;
                node.demotions = if is_repeated { node.demotions + 1 } else { 1 };
            }
            node.last_symptom_ms = now_ms;

            // The slow probes that remain after a repair must not replace the real reason.
            if info
                .demotion
                .as_ref()
                .is_none_or(|current| FaultKind::from_name(&current.reason) < Some(symptom.kind))
            {
                changes.push((info.id, Some(symptom.to_demotion())));
            }
        }
        changes
    }

    /// Keeps the symptom of a node whose reports have resumed before its heartbeats. Only a live node can be demoted.
    fn defer_flapping_until_alive(&mut self, state: &ClusterState, now_ms: u64) {
        for (id, node) in &mut self.nodes {
            if !state.is_alive(*id) && node.recent_flap_ms(self.timing, now_ms).is_some() {
                node.flapped_ms = Some(now_ms);
            }
        }
    }

    /// Returns the live nodes that should be demoted. If there are too many, the worst faults take precedence.
    fn select(&self, state: &ClusterState, symptoms: &BTreeMap<NodeId, Symptom>, now_ms: u64) -> Vec<NodeId> {
        let nodes = state.data_nodes().filter(|info| info.alive && !is_manual(info.demotion.as_ref()));
        let mut candidates: Vec<_> = nodes
            .filter(|info| {
                let is_waiting = info
                    .demotion
                    .as_ref()
                    .is_some_and(|demotion| self.is_in_backoff(info.id, demotion, now_ms));
                is_waiting || symptoms.contains_key(&info.id)
            })
            .collect();
        candidates.sort_by_key(|info| {
            let symptom = symptoms.get(&info.id);
            let stops_writes = symptom.is_some_and(|symptom| symptom.kind.stops_writes());
            Reverse((stops_writes, info.demotion.is_some(), symptom.map(|symptom| symptom.observers.len())))
        });

        // Both ends of a faulty link report each other, and demoting one of them is enough.
        let mut selected: Vec<NodeId> = Vec::new();
        for info in candidates {
            let is_explained =
                |symptom: &Symptom| symptom.observers.iter().all(|observer| selected.contains(observer));
            if !symptoms.get(&info.id).is_some_and(is_explained) {
                selected.push(info.id);
            }
        }

        selected.truncate(state.data_nodes().count().div_ceil(NODES_PER_DEMOTION));
        selected
    }

    fn is_in_backoff(&self, id: NodeId, demotion: &Demotion, now_ms: u64) -> bool {
        let Some(node) = self.nodes.get(&id).filter(|node| node.last_contact_ms.is_some()) else {
            return true;
        };
        let factor = FaultKind::from_name(&demotion.reason).map_or(1, FaultKind::backoff_factor);
        let doublings = node.demotions.saturating_sub(1).min(MAX_BACKOFF_DOUBLINGS);
        let healthy_since_ms = node.last_symptom_ms.max(node.up_since_ms);
        now_ms < healthy_since_ms + ((self.timing.backoff_ms * factor) << doublings)
    }
}

fn is_manual(demotion: Option<&Demotion>) -> bool {
    demotion.is_some_and(|demotion| demotion.reason == Demotion::MANUAL)
}
