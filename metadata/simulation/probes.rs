//! Health probes of the simulated processes. Their results follow from the state of the links and disks, and the
//! real [`HealthMonitor`] evaluates them.

use std::collections::BTreeMap;

use tricord_metadata::health::{HealthMonitor, HealthTiming};
use tricord_metadata::state::MetadataCommand;
use tricord_metadata_client::probes::{LargeProbeSchedule, ProbeHistory, highest_latency_ms, report_peers};
use tricord_model::NodeId;
use tricord_wire::proto::metadata::HealthReport;

use crate::cluster::SimCluster;
use crate::mutation::ProtocolMutation;
use crate::network::{INGESTER, METADATA};

const TIMING: HealthTiming = HealthTiming { interval_ms: 200, outage_ms: 600, slow_ms: 60, backoff_ms: 100 };
const PROBE_INTERVAL_MS: u64 = 40;

/// The probe results of one process.
#[derive(Default)]
struct ProcessProbes {
    peers: BTreeMap<NodeId, ProbeHistory>,
    large_probes: LargeProbeSchedule,
    disk: ProbeHistory,
    next_report_ms: u64,
    is_registered: bool,
    has_slow_probe: bool,
}

pub(crate) struct SimProbes {
    pub(crate) monitor: HealthMonitor,
    processes: BTreeMap<NodeId, ProcessProbes>,
    next_probe_ms: u64,
}

impl SimProbes {
    pub(crate) fn new(mutation: Option<ProtocolMutation>) -> Self {
        let slow_ms = if mutation == Some(ProtocolMutation::DisableDemotion) { 0 } else { TIMING.slow_ms };
        Self {
            monitor: HealthMonitor::new(HealthTiming { slow_ms, ..TIMING }),
            processes: BTreeMap::new(),
            next_probe_ms: 0,
        }
    }

    /// Returns whether the latest report of any process contains a slow probe.
    pub(crate) fn has_slow_probe(&self) -> bool {
        self.processes.values().any(|process| process.has_slow_probe)
    }

    /// Runs the probes that are due, and applies the resulting demotions.
    pub(crate) fn tick(&mut self, cluster: &mut SimCluster) {
        let now_ms = cluster.now_ms;
        if now_ms < self.next_probe_ms {
            return;
        }
        self.next_probe_ms = now_ms + PROBE_INTERVAL_MS;

        self.processes.retain(|id, _| cluster.nodes.get(id).is_none_or(|node| node.is_up));
        let running = cluster.nodes.values().filter(|node| node.is_running(now_ms));
        for id in running.map(|node| node.id).chain([INGESTER]) {
            self.run_process(id, cluster);
        }

        if cluster.metadata.is_unavailable(now_ms) {
            cluster.metadata.renew_leases(now_ms);
            return self.monitor.reset_contacts();
        }
        for node in self.monitor.silent_nodes(now_ms) {
            cluster.stats.revoked_leases += u64::from(cluster.metadata.state.is_alive(node));
            cluster.metadata.expire_lease(node);
        }

        let changes = self.monitor.tick(&cluster.metadata.state, now_ms);
        cluster.stats.demotions += changes.iter().filter(|(_, demotion)| demotion.is_some()).count() as u64;
        cluster.metadata.state.apply(MetadataCommand::Demote(changes));
    }

    fn run_process(&mut self, id: NodeId, cluster: &SimCluster) {
        let SimCluster { now_ms, nodes, network, metadata, .. } = cluster;
        let process = self.processes.entry(id).or_insert_with(|| ProcessProbes {
            large_probes: LargeProbeSchedule::new(TIMING.interval_ms),
            ..ProcessProbes::default()
        });
        let node = nodes.get(&id);

        // The ingester's writes or a primary's entries are lost.
        let is_calling = |to: NodeId| {
            metadata.state.shards.iter().any(|config| {
                config.has_replica(to) && to != id && (id == INGESTER || config.primary == Some(id))
            })
        };
        if network.small_mtu_node.is_some_and(|to| is_calling(to) || metadata.state.is_demoted(to)) {
            process.large_probes.activate(*now_ms);
        }

        process.peers.retain(|peer, _| metadata.state.is_alive(*peer));
        for peer in nodes.values().filter(|peer| peer.id != id && metadata.state.is_alive(peer.id)) {
            let is_large = process.large_probes.is_due(peer.id, *now_ms);
            let is_dropped = is_large && network.small_mtu_node.is_some_and(|to| to == id || to == peer.id);
            let latency_ms =
                network.round_trip_delay_ms(id, peer.id).filter(|_| peer.is_running(*now_ms) && !is_dropped);
            if is_large {
                process.large_probes.record(peer.id, latency_ms.is_some(), *now_ms);
            }
            probe(process.peers.entry(peer.id).or_default(), latency_ms, *now_ms);
        }
        probe(&mut process.disk, node.map(|node| node.sync_ms), *now_ms);

        if *now_ms < process.next_report_ms {
            return;
        }
        process.next_report_ms = now_ms + TIMING.interval_ms;
        let report = HealthReport {
            address: id.to_string(),
            node: node.map_or(0, |node| node.id.0),
            disk: node.map(|_| process.disk.end_interval(*now_ms)),
            disk_error: if node.is_some_and(|node| node.wal_failed) { "I/O error" } else { "" }.to_owned(),
            map_age_ms: node.map_or(0, |node| now_ms - node.map_received_ms),
            ..report_peers(&mut process.peers, *now_ms, TIMING.interval_ms)
        };

        let mut results = report.suspects.values().chain(&report.disk);
        process.has_slow_probe = results.any(|results| highest_latency_ms(results) > TIMING.slow_ms);

        if !network.is_cut(id, METADATA) && !metadata.is_unavailable(*now_ms) {
            if node.is_some() {
                self.monitor.on_contact(id, !process.is_registered, *now_ms);
                process.is_registered = true;
            }
            self.monitor.on_report(report, *now_ms);
        }
    }
}

/// Starts a probe unless one is pending, and completes it after `latency_ms`.
fn probe(history: &mut ProbeHistory, latency_ms: Option<u64>, now_ms: u64) {
    history.start(now_ms);
    if latency_ms.is_some_and(|latency_ms| history.pending_ms(now_ms) >= latency_ms) {
        history.finish(now_ms);
    }
}
