//! Finds the data nodes that are outliers in the health reports. A load or fault that affects most nodes raises the
//! baselines, and has no outlier.

use std::collections::BTreeMap;

use tricord_metadata_client::probes::{HISTORY_INTERVALS, OUTLIER_FACTOR, find_baseline, highest_latency_ms};
use tricord_model::{NodeId, named_enum};
use tricord_routing::Demotion;
use tricord_wire::proto::metadata::{HealthReport, ProbeResults};

use super::HealthMonitor;
use crate::state::ClusterState;

/// A disk or peer is unresponsive if no probe has succeeded for this many report intervals.
const UNRESPONSIVE_INTERVALS: u64 = 2;
/// A disk or peer is slow if it was an outlier in this many of the recent intervals. One stall affects fewer.
const MIN_SLOW_INTERVALS: u32 = 4;
/// After a node's outage, its peers need this many intervals to reconnect and to report that.
const RECONNECT_INTERVALS: u64 = 3;
/// A node that reaches the leader must receive the shard map within this many intervals.
const MAX_MAP_AGE_INTERVALS: u64 = 10;
const MAX_DETAIL_CHARS: usize = 300;

named_enum! {
    /// The kinds of faults, from the least to the most severe.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(super) enum FaultKind {
        SlowNetwork = "slow_network",
        SlowDisk = "slow_disk",
        Flapping = "flapping",
        Partitioned = "partitioned",
        HungDisk = "hung_disk",
        FailedDisk = "failed_disk",
    }
}

impl FaultKind {
    pub(super) fn stops_writes(self) -> bool {
        self >= Self::Partitioned
    }

    /// Returns the factor for the backoff. A few good probes do not show that an intermittent fault has ended.
    pub(super) fn backoff_factor(self) -> u64 {
        if matches!(self, Self::SlowNetwork | Self::Flapping) { 3 } else { 1 }
    }
}

/// The most severe fault of a node.
pub(super) struct Symptom {
    pub(super) kind: FaultKind,
    detail: String,
    /// The sender of each report that shows the fault. Ingesters and proxies have ID 0.
    pub(super) observers: Vec<NodeId>,
}

impl Symptom {
    pub(super) fn to_demotion(&self) -> Demotion {
        Demotion {
            reason: self.kind.as_str().to_owned(),
            detail: self.detail.chars().take(MAX_DETAIL_CHARS).collect(),
        }
    }
}

/// Returns the nodes that currently have a fault.
pub(super) fn find(monitor: &HealthMonitor, state: &ClusterState, now_ms: u64) -> BTreeMap<NodeId, Symptom> {
    let mut finder =
        SymptomFinder { monitor, state, now_ms, symptoms: BTreeMap::new(), slow_intervals: BTreeMap::new() };
    let reports = || monitor.reports.values().map(|(_, report)| report);

    let (disk_baseline_ms, intervals) = find_baseline(reports().filter_map(|report| report.disk.as_ref()));
    for report in reports() {
        finder.check_disk(report, disk_baseline_ms, intervals);
        finder.check_peers(report);
    }
    finder.check_flapping();

    let SymptomFinder { mut symptoms, slow_intervals, .. } = finder;
    symptoms.retain(|node, symptom| {
        let is_lasting =
            slow_intervals.get(node).is_some_and(|intervals| intervals.count_ones() >= MIN_SLOW_INTERVALS);
        symptom.kind != FaultKind::SlowNetwork || is_lasting
    });
    symptoms
}

/// Returns whether a process cannot reach most of its peers, in which case the fault is probably its own.
pub(super) fn is_isolated(unreachable: usize, peers: u32) -> bool {
    unreachable > 1 && unreachable * 2 > peers as usize
}

struct SymptomFinder<'a> {
    monitor: &'a HealthMonitor,
    state: &'a ClusterState,
    now_ms: u64,
    symptoms: BTreeMap<NodeId, Symptom>,
    /// For each node, a bit for each recent interval in which any process found it slow.
    slow_intervals: BTreeMap<NodeId, u32>,
}

impl SymptomFinder<'_> {
    fn add(&mut self, node: NodeId, observer: NodeId, kind: FaultKind, detail: String) {
        match self.symptoms.get_mut(&node) {
            Some(symptom) if symptom.kind == kind => symptom.observers.push(observer),
            Some(symptom) if symptom.kind > kind => {}
            _ => _ = self.symptoms.insert(node, Symptom { kind, detail, observers: vec![observer] }),
        }
    }

    /// Returns the number of recent intervals in which probes of `node` should have succeeded. A node that has just
    /// crashed has none: its lease will expire.
    fn usable_intervals(&self, node: NodeId) -> Option<u64> {
        let interval_ms = self.monitor.timing.interval_ms;
        let history = self.monitor.nodes.get(&node)?;
        let is_in_contact = self.now_ms < history.last_contact_ms? + interval_ms * 3 / 2;
        let intervals = self.now_ms.saturating_sub(history.up_since_ms) / interval_ms;
        intervals.checked_sub(RECONNECT_INTERVALS).filter(|_| is_in_contact)
    }

    fn is_unresponsive(&self, results: &ProbeResults, baseline_ms: u64) -> bool {
        let min_ms = UNRESPONSIVE_INTERVALS * self.monitor.timing.interval_ms;
        results.pending_ms >= min_ms.max(baseline_ms.saturating_mul(OUTLIER_FACTOR))
    }

    fn find_slow_intervals(&self, results: &ProbeResults, baseline_ms: u64, intervals: usize) -> u32 {
        let threshold_ms = self.monitor.timing.slow_ms.max(baseline_ms.saturating_mul(OUTLIER_FACTOR));
        let latencies = results.latencies_ms.iter().take(intervals.min(HISTORY_INTERVALS)).enumerate();
        latencies.filter(|(_, latency_ms)| **latency_ms > threshold_ms).map(|(index, _)| 1 << index).sum()
    }

    fn check_disk(&mut self, report: &HealthReport, baseline_ms: u64, intervals: usize) {
        let node = NodeId(report.node);
        let Some(disk) = &report.disk else { return };

        if !report.disk_error.is_empty() {
            self.add(
                node,
                node,
                FaultKind::FailedDisk,
                format!("it cannot write to its disk: {}", report.disk_error),
            );
        } else if self.is_unresponsive(disk, baseline_ms) {
            self.add(node, node, FaultKind::HungDisk, "its disk does not respond".to_owned());
        } else if self.find_slow_intervals(disk, baseline_ms, intervals).count_ones() >= MIN_SLOW_INTERVALS {
            let detail = format!(
                "its disk needs up to {} ms to sync, and other disks {baseline_ms} ms",
                highest_latency_ms(disk)
            );
            self.add(node, node, FaultKind::SlowDisk, detail);
        }
    }

    fn check_peers(&mut self, report: &HealthReport) {
        let HealthReport { address, baseline_ms, peers, .. } = report;
        let observer = NodeId(report.node);
        let suspects = report.suspects.iter().map(|(node, results)| (NodeId(*node), results));
        let suspects: Vec<_> = suspects
            .filter_map(|(node, results)| Some((node, results, self.usable_intervals(node)?)))
            .collect();

        if report.node != 0 {
            let Some(own_intervals) = self.usable_intervals(observer) else { return };
            let unreachable =
                suspects.iter().filter(|(_, results, _)| self.is_unresponsive(results, 0)).count();
            if is_isolated(unreachable, *peers) {
                let detail = format!(
                    "it cannot reach {unreachable} of {peers} other data nodes; check the network and its MTU"
                );
                self.add(observer, observer, FaultKind::Partitioned, detail);
            }
            if own_intervals > 0
                && report.map_age_ms > MAX_MAP_AGE_INTERVALS * self.monitor.timing.interval_ms
            {
                self.add(
                    observer,
                    observer,
                    FaultKind::Partitioned,
                    "it does not receive the shard map".to_owned(),
                );
            }
        }
        if self.state.is_demoted(observer) {
            return;
        }

        for (node, results, intervals) in suspects {
            let slow_intervals = self.find_slow_intervals(results, *baseline_ms, intervals as usize);
            if self.is_unresponsive(results, *baseline_ms) {
                let detail = format!("{address} cannot reach it; check the network and its MTU");
                self.add(node, observer, FaultKind::Partitioned, detail);
            } else if slow_intervals != 0 {
                let latency_ms = highest_latency_ms(results);
                let detail = format!(
                    "it needs up to {latency_ms} ms to respond to {address}, and other nodes {baseline_ms} ms"
                );
                self.add(node, observer, FaultKind::SlowNetwork, detail);
                *self.slow_intervals.entry(node).or_default() |= slow_intervals;
            }
        }
    }

    fn check_flapping(&mut self) {
        let HealthMonitor { nodes, timing, .. } = self.monitor;
        for (id, node) in nodes {
            let Some(flapped_ms) = node.recent_flap_ms(*timing, self.now_ms) else { continue };

            // If most nodes were silent at that time, the fault is on the leader's side.
            let others = nodes.keys().filter(|other| self.usable_intervals(**other).is_some());
            if others.count() * 2 >= nodes.len() {
                let period_s =
                    flapped_ms.saturating_sub(node.outage_ends_ms.first().copied().unwrap_or(0)) / 1_000;
                let detail =
                    format!("it was unreachable {} times in {period_s} seconds", node.outage_ends_ms.len());
                self.add(*id, *id, FaultKind::Flapping, detail);
            }
        }
    }
}
