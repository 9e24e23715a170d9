//! The recent results of health probes. This module has no I/O, so that the simulation can use it.

use std::collections::BTreeMap;

use tricord_model::NodeId;
use tricord_wire::proto::metadata::{HealthReport, ProbeResults};

/// The interval between two health reports of a process.
pub const REPORT_INTERVAL_MS: u64 = 1_000;
/// The number of report intervals whose latencies are kept.
pub const HISTORY_INTERVALS: usize = 8;
/// A latency is an outlier if it exceeds the baseline by this factor.
pub const OUTLIER_FACTOR: u64 = 4;
/// Large probes continue for this many report intervals after the last reason for them.
const LARGE_PROBE_INTERVALS: u64 = 10;

/// Decides which probes of a process are large.
///
/// Small probes miss faults that affect only full packets, such as a wrong MTU. A failed or slow call does not prove a
/// fault either, because its cause may be overload or an expensive query. It therefore starts large probes, which
/// cost a node no work. They go to all peers, so that a fault of the sender raises the baseline and has no outlier.
#[derive(Debug)]
pub struct LargeProbeSchedule {
    interval_ms: u64,
    active_until_ms: u64,
    /// The time of the next large probe of each peer whose last one succeeded recently.
    next_ms: BTreeMap<NodeId, u64>,
}

impl Default for LargeProbeSchedule {
    fn default() -> Self {
        Self::new(REPORT_INTERVAL_MS)
    }
}

impl LargeProbeSchedule {
    /// Creates an inactive schedule. When it is active, a healthy peer gets one large probe per `interval_ms`.
    #[must_use]
    pub fn new(interval_ms: u64) -> Self {
        Self { interval_ms, active_until_ms: 0, next_ms: BTreeMap::new() }
    }

    /// Starts large probes, or extends them.
    pub fn activate(&mut self, now_ms: u64) {
        self.active_until_ms = now_ms + LARGE_PROBE_INTERVALS * self.interval_ms;
    }

    /// Returns whether the next probe of `node` must be large.
    #[must_use]
    pub fn is_due(&self, node: NodeId, now_ms: u64) -> bool {
        now_ms < self.active_until_ms && self.next_ms.get(&node).is_none_or(|next_ms| now_ms >= *next_ms)
    }

    /// Records the outcome of a large probe. After a failure, the node gets no small probe that could hide it.
    pub fn record(&mut self, node: NodeId, has_succeeded: bool, now_ms: u64) {
        self.next_ms.retain(|_, next_ms| now_ms < *next_ms);
        if has_succeeded {
            self.next_ms.insert(node, now_ms + self.interval_ms);
        } else {
            self.activate(now_ms);
        }
    }
}

/// The latencies of one disk or peer. A failed probe counts as pending until another one succeeds.
#[derive(Debug, Default)]
pub struct ProbeHistory {
    /// The highest latency of the current interval.
    current_ms: u64,
    /// The same for the earlier intervals, newest first.
    latencies_ms: Vec<u64>,
    pending_since_ms: Option<u64>,
}

impl ProbeHistory {
    /// Records the start of a probe.
    pub fn start(&mut self, now_ms: u64) {
        self.pending_since_ms.get_or_insert(now_ms);
    }

    /// Records the success of a probe.
    pub fn finish(&mut self, now_ms: u64) {
        self.current_ms = self.current_ms.max(self.pending_ms(now_ms));
        self.pending_since_ms = None;
    }

    /// Returns for how long no probe has succeeded.
    #[must_use]
    pub fn pending_ms(&self, now_ms: u64) -> u64 {
        self.pending_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
    }

    /// Ends the current interval, and returns the results to report.
    pub fn end_interval(&mut self, now_ms: u64) -> ProbeResults {
        let pending_ms = self.pending_ms(now_ms);
        self.latencies_ms.insert(0, std::mem::take(&mut self.current_ms).max(pending_ms));
        self.latencies_ms.truncate(HISTORY_INTERVALS);
        ProbeResults { latencies_ms: self.latencies_ms.clone(), pending_ms }
    }
}

/// Returns the highest latency in `results`.
#[must_use]
pub fn highest_latency_ms(results: &ProbeResults) -> u64 {
    results.latencies_ms.iter().copied().max().unwrap_or(0)
}

/// Returns the lower median of the highest latencies, which rises with a load that affects most nodes, and the number
/// of recent intervals that it covers. A node that has just started is no baseline for the intervals before its start.
pub fn find_baseline<'a>(results: impl Iterator<Item = &'a ProbeResults>) -> (u64, usize) {
    let mut results: Vec<&ProbeResults> = results.collect();
    results.sort_by_key(|results| highest_latency_ms(results));
    let median_ms = results.get(results.len().saturating_sub(1) / 2).copied().map_or(0, highest_latency_ms);

    results.retain(|results| highest_latency_ms(results) <= median_ms);
    (median_ms, results.iter().map(|results| results.latencies_ms.len()).max().unwrap_or(0))
}

/// Ends the current interval for all `peers`, and returns a report that lists the suspects among them.
pub fn report_peers(
    peers: &mut BTreeMap<NodeId, ProbeHistory>,
    now_ms: u64,
    interval_ms: u64,
) -> HealthReport {
    let mut results: Vec<_> =
        peers.iter_mut().map(|(node, history)| (node.0, history.end_interval(now_ms))).collect();
    let (baseline_ms, intervals) = find_baseline(results.iter().map(|(_, results)| results));

    results.retain_mut(|(_, results)| {
        results.latencies_ms.truncate(intervals);
        results.pending_ms >= interval_ms || highest_latency_ms(results) > baseline_ms.max(1) * OUTLIER_FACTOR
    });
    HealthReport {
        peers: peers.len() as u32,
        baseline_ms,
        suspects: results.into_iter().collect(),
        ..HealthReport::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_large_from_a_failed_call_until_the_fault_ends() {
        let (healthy, faulty) = (NodeId(1), NodeId(2));
        let mut schedule = LargeProbeSchedule::default();
        assert!(!schedule.is_due(faulty, 0));

        schedule.activate(0);
        for now_ms in (0..60_000_u64).step_by(200) {
            assert!(schedule.is_due(faulty, now_ms));
            schedule.record(faulty, false, now_ms);

            assert_eq!(schedule.is_due(healthy, now_ms), now_ms.is_multiple_of(1_000));
            if schedule.is_due(healthy, now_ms) {
                schedule.record(healthy, true, now_ms);
            }
        }

        schedule.record(faulty, true, 60_000);
        assert!(!schedule.is_due(faulty, 70_000) && !schedule.is_due(healthy, 70_000));
    }
}
