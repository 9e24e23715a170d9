//! Probes the data nodes and the local disk, and reports the results to the metadata leader.
//!
//! Probes have their own connections, so that they do not wait behind large messages. Their responses also provide
//! the reference clock. A cluster with one data node has no probes. While real calls fail or a node is demoted, some
//! probes are large; see [`LargeProbeSchedule`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tricord_model::{HumanDuration, NodeId};
use tricord_routing::ShardMap;
use tricord_runtime::{
    BlockingPool, MAX_CLOCK_OFFSET_MS, monotonic_ms, set_reference_clock, sleep_aligned, system_time_ms,
};
use tricord_wire::proto::datanode::ProbeRequest;
use tricord_wire::proto::metadata::HealthReport;
use tricord_wire::{Error, ErrorKind};

use super::ClusterHandle;
use crate::probes::{LargeProbeSchedule, ProbeHistory, REPORT_INTERVAL_MS, report_peers};

const REPORT_INTERVAL: Duration = Duration::from_millis(REPORT_INTERVAL_MS);
const REPORT_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// With more peers than this, a process probes the healthy ones less often, so that its total rate stays the same.
const PEERS_PER_INTERVAL: usize = 8;
/// Queries avoid a node whose probes have been pending for this long.
const SUSPECT_AFTER_MS: u64 = 500;
/// A crashed node is dead by this time, so a live node whose probes have been pending for longer is unreachable.
const UNREACHABLE_AFTER_MS: u64 = 5_000;
/// With fewer clocks, the wrong one cannot be identified.
const MIN_CLOCKS: usize = 3;
/// A call that is pending for this long starts large probes.
const SLOW_CALL_AFTER: Duration = Duration::from_millis(500);
/// A large probe exceeds a jumbo frame, but fits in TCP's initial window and thus needs no further round trip.
static LARGE_PROBE_PADDING: [u8; 10 << 10] = [0; 10 << 10];

/// Writes to the disk of a data node and syncs it. It may block.
pub type DiskProbe = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The results of the probes of this process.
#[derive(Default)]
pub(super) struct ProbeState {
    pub(super) peers: BTreeMap<NodeId, ProbeHistory>,
    large_probes: LargeProbeSchedule,
    /// The time of each responding peer at [`monotonic_ms`] 0.
    clock_origins_ms: BTreeMap<NodeId, i64>,
    /// The same for the reference clock.
    reference_origin_ms: Option<i64>,
    disk: ProbeHistory,
    disk_error: String,
}

/// Starts large probes when it is dropped.
struct CallGuard<'a>(&'a ClusterHandle);

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.0.start_large_probes();
    }
}

impl ClusterHandle {
    /// Awaits a call to a data node. If it is slow, fails in transit or is abandoned, large probes check whether a node
    /// is at fault.
    ///
    /// # Errors
    /// The error of `call`.
    pub async fn monitor_call<T>(
        &self,
        mut call: impl Future<Output = Result<T, Error>> + Unpin,
    ) -> Result<T, Error> {
        let guard = CallGuard(self);
        if let Ok(result) = timeout(SLOW_CALL_AFTER, &mut call).await {
            let is_lost = |error: &Error| {
                matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Internal)
            };
            if !result.as_ref().is_err_and(is_lost) {
                std::mem::forget(guard);
            }
            return result;
        }

        drop(guard);
        call.await
    }

    fn start_large_probes(&self) {
        self.0.probes.lock().large_probes.activate(monotonic_ms());
    }

    /// Returns the nodes that currently do not respond to this process. Callers should prefer other replicas.
    #[must_use]
    pub fn suspect_nodes(&self) -> Vec<NodeId> {
        self.nodes_pending_for(SUSPECT_AFTER_MS)
    }

    /// Returns the nodes that are alive, but that this process cannot reach.
    pub(crate) fn unreachable_nodes(&self) -> Vec<NodeId> {
        self.nodes_pending_for(UNREACHABLE_AFTER_MS)
    }

    fn nodes_pending_for(&self, min_ms: u64) -> Vec<NodeId> {
        let state = self.0.probes.lock();
        let pending = state.peers.iter().filter(|(_, history)| history.pending_ms(monotonic_ms()) >= min_ms);
        pending.map(|(node, _)| *node).collect()
    }

    /// Checks that this process reaches at least half of the data nodes that are known to be alive.
    ///
    /// # Errors
    /// A user-facing message.
    pub fn check_data_nodes(&self) -> Result<(), String> {
        let unreachable = self.unreachable_nodes().len();
        let total = self.0.probes.lock().peers.len();
        if unreachable * 2 > total && self.map_age() < REPORT_INTERVAL * 2 {
            return Err(format!("cannot reach {unreachable} of {total} live data nodes; check its network"));
        }
        Ok(())
    }

    /// Probes and reports until the future is dropped. `local` describes the data node of this process, if any.
    #[tricord_runtime::boxed_future]
    pub async fn run_probes(&self, address: &str, local: Option<(NodeId, DiskProbe)>) {
        let Some(members) = &self.0.members else { return };
        let members = members.fork(REPORT_ATTEMPT_TIMEOUT);
        drop(self.subscribe().wait_for(|map| map.nodes.len() > 1).await);

        let (own_node, disk_probe) = local.unzip();
        let _disk_task = disk_probe.map(|probe| spawn_until_dropped(self.clone().probe_disk(probe)));
        let mut peer_tasks = BTreeMap::new();
        let mut ticks = interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            self.update_peers(own_node, &mut peer_tasks);
            // A demoted node gets few calls, so only large probes can show that its fault has ended.
            if !self.map().demoted_nodes().is_empty() {
                self.start_large_probes();
            }

            let report = self.build_report(address, own_node);
            let call = members.call(REPORT_INTERVAL, |member| {
                // An election can delay the report, and the new leader must learn for how long a node has been silent.
                let report = self.with_current_pending_times(report.clone());
                async move { member.report_health(report).await }
            });
            if let Err(error) = call.await {
                tracing::debug!(%error, "cannot send the health report");
            }
        }
    }

    fn update_peers(&self, own_node: Option<NodeId>, tasks: &mut BTreeMap<NodeId, DropGuard>) {
        let peers = select_peers(&self.map(), own_node);
        tasks.retain(|node, _| peers.contains(node));

        let mut state = self.0.probes.lock();
        state.peers.retain(|node, _| peers.contains(node));
        state.clock_origins_ms.retain(|node, _| peers.contains(node));
        for node in peers {
            state.peers.entry(node).or_default();
            tasks.entry(node).or_insert_with(|| spawn_until_dropped(self.clone().probe_peer(node)));
        }
    }

    fn build_report(&self, address: &str, own_node: Option<NodeId>) -> HealthReport {
        let isolation = self.check_data_nodes().err();
        self.0.metrics.is_isolated.set(isolation.is_some().into());
        let problems = isolation.into_iter().chain(self.update_clock(own_node.is_some())).collect();
        let cluster_id = self.map().cluster_id.clone();

        let now_ms = monotonic_ms();
        let mut state = self.0.probes.lock();
        let disk = state.disk.end_interval(now_ms);
        self.0.metrics.disk_probe_seconds.set(disk.latencies_ms[0] as f64 / 1e3);

        HealthReport {
            cluster_id,
            address: address.to_owned(),
            node: own_node.map_or(0, |node| node.0),
            disk: own_node.map(|_| disk),
            disk_error: state.disk_error.clone(),
            map_age_ms: self.map_age().as_millis() as u64,
            problems,
            ..report_peers(&mut state.peers, now_ms, REPORT_INTERVAL_MS)
        }
    }

    fn with_current_pending_times(&self, mut report: HealthReport) -> HealthReport {
        let state = self.0.probes.lock();
        for (node, results) in &mut report.suspects {
            let history = state.peers.get(&NodeId(*node));
            results.pending_ms = history.map_or(0, |history| history.pending_ms(monotonic_ms()));
        }
        report
    }

    /// Sets the reference clock. Returns a message if the system clock differs from it.
    fn update_clock(&self, is_data_node: bool) -> Option<String> {
        let own_origin_ms = system_time_ms() - monotonic_ms().cast_signed();
        let mut state = self.0.probes.lock();
        let mut origins_ms: Vec<i64> = state.clock_origins_ms.values().copied().collect();
        if is_data_node || origins_ms.len() < MIN_CLOCKS {
            origins_ms.push(own_origin_ms);
        }
        // The previous reference stands in for a node that restarts.
        if origins_ms.len() < MIN_CLOCKS {
            origins_ms.extend(state.reference_origin_ms);
        }

        let reference_ms = majority_time_ms(origins_ms);
        state.reference_origin_ms = reference_ms;
        set_reference_clock(reference_ms);
        let offset_ms = reference_ms.map_or(0, |reference_ms| own_origin_ms.saturating_sub(reference_ms));
        self.0.metrics.clock_offset_seconds.set(offset_ms as f64 / 1e3);

        let offset = HumanDuration::from_secs((offset_ms.unsigned_abs() + 500) / 1_000);
        let direction = if offset_ms > 0 { "ahead" } else { "behind" };
        (offset_ms.unsigned_abs() > MAX_CLOCK_OFFSET_MS)
            .then(|| format!("has a clock that is {offset} {direction}, and uses the time of the data nodes; correct its clock"))
    }

    async fn probe_peer(self, node: NodeId) {
        loop {
            let started_ms = monotonic_ms();
            self.0.probes.lock().peers.entry(node).and_modify(|history| history.start(started_ms));

            let is_large = self.0.probes.lock().large_probes.is_due(node, started_ms);
            let time_ms = self.request_time(node, is_large).await;
            if is_large {
                self.0.probes.lock().large_probes.record(node, time_ms.is_some(), monotonic_ms());
            }
            sleep_aligned(self.record_probe(node, started_ms, time_ms)).await;
        }
    }

    async fn request_time(&self, node: NodeId, is_large: bool) -> Option<i64> {
        let map = self.map();
        let client = self.0.probe_clients.get(node, &map).ok()?;
        let padding = if is_large { Bytes::from_static(&LARGE_PROBE_PADDING) } else { Bytes::new() };
        let request = ProbeRequest { cluster_id: map.cluster_id.clone(), to_node: node.0, padding };
        Some(timeout(PROBE_TIMEOUT, client.probe(request)).await.ok()?.ok()?.time_ms)
    }

    /// Records the outcome of a probe, and returns the time until the next one.
    fn record_probe(&self, node: NodeId, started_ms: u64, time_ms: Option<i64>) -> Duration {
        let now_ms = monotonic_ms();
        let mut state = self.0.probes.lock();
        let Some(time_ms) = time_ms else {
            state.clock_origins_ms.remove(&node);
            return PROBE_INTERVAL;
        };

        state.peers.entry(node).and_modify(|history| history.finish(now_ms));
        state
            .clock_origins_ms
            .insert(node, time_ms.saturating_sub(started_ms.midpoint(now_ms).cast_signed()));

        let is_fast = Duration::from_millis(now_ms - started_ms) < PROBE_INTERVAL / 2;
        let rounds = if is_fast { state.peers.len().div_ceil(PEERS_PER_INTERVAL).max(1) } else { 1 };
        PROBE_INTERVAL * rounds as u32
    }

    async fn probe_disk(self, probe: DiskProbe) {
        // A faulty disk can block all threads of the shared pool.
        let pool = BlockingPool::new(1);
        loop {
            let cluster = self.clone();
            let probe = Arc::clone(&probe);
            pool.run(move || {
                cluster.0.probes.lock().disk.start(monotonic_ms());
                let result = probe();

                let mut state = cluster.0.probes.lock();
                state.disk.finish(monotonic_ms());
                state.disk_error = result.err().unwrap_or_default();
            })
            .await;
            sleep(REPORT_INTERVAL / 2).await;
        }
    }
}

fn spawn_until_dropped(work: impl Future<Output = ()> + Send + 'static) -> DropGuard {
    let token = CancellationToken::new();
    tokio::spawn(token.clone().run_until_cancelled_owned(work));
    token.drop_guard()
}

/// Returns the live nodes to probe. A data node needs those that share its shards, and a few clocks.
fn select_peers(map: &ShardMap, own_node: Option<NodeId>) -> BTreeSet<NodeId> {
    let alive = map.nodes.iter().filter(|node| node.alive).map(|node| node.id);
    let Some(own_node) = own_node else { return alive.collect() };

    let shards = map.shards.iter().filter(|config| config.has_replica(own_node));
    let replicas = shards.flat_map(|config| config.in_sync.iter().chain(&config.joining)).copied();
    let peers = replicas.chain(alive.take(PEERS_PER_INTERVAL));
    peers.filter(|id| *id != own_node && map.node(*id).is_some_and(|node| node.alive)).collect()
}

/// Returns the median if more than half of the clocks agree with it.
fn majority_time_ms(mut times_ms: Vec<i64>) -> Option<i64> {
    times_ms.sort_unstable();
    let median_ms = *times_ms.get(times_ms.len() / 2)?;
    let agreeing =
        times_ms.iter().filter(|time_ms| time_ms.abs_diff(median_ms) <= MAX_CLOCK_OFFSET_MS).count();
    (times_ms.len() >= MIN_CLOCKS && agreeing * 2 > times_ms.len()).then_some(median_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_clock_needs_a_majority() {
        assert_eq!(majority_time_ms(vec![900_000, 5, 900_100]), Some(900_000));
        assert_eq!(majority_time_ms(vec![5, 900_000]), None);
        assert_eq!(majority_time_ms(vec![5, 6, 900_000, 900_100]), None);
        assert_eq!(majority_time_ms(vec![5, 400_000, 900_000]), None);
    }
}
