//! Tests of demotion with three data nodes and an ingester, whose ID is 0.

use tricord_metadata_client::probes::{ProbeHistory, report_peers};
use tricord_routing::{NodeInfo, NodeRole};

use super::*;
use crate::state::MetadataCommand;

struct Fixture {
    state: ClusterState,
    monitor: HealthMonitor,
    histories: [BTreeMap<NodeId, ProbeHistory>; 4],
    disks: [ProbeHistory; 4],
    now_ms: u64,
    /// The nodes that send nothing.
    silent: Vec<u64>,
}

impl Fixture {
    fn new() -> Self {
        let mut state = ClusterState::default();
        for number in 1..=3 {
            let (rpc, http, zone, version) = Default::default();
            let info = NodeInfo {
                id: NodeId(0),
                role: NodeRole::Querier,
                rpc,
                http,
                zone,
                version,
                alive: true,
                draining: false,
                demotion: None,
            };
            state.apply(MetadataCommand::Register { token: number.to_string(), info });
        }

        let monitor = HealthMonitor::new(HealthTiming {
            interval_ms: 1_000,
            outage_ms: 2_500,
            slow_ms: 150,
            backoff_ms: 5_000,
        });
        let mut fixture = Self {
            state,
            monitor,
            histories: Default::default(),
            disks: Default::default(),
            now_ms: 0,
            silent: Vec::new(),
        };
        fixture.run(20, healthy);
        fixture
    }

    /// Returns the demotions after `seconds`. `latency` describes the probes from one process to another, or to its own disk.
    fn run(&mut self, seconds: u64, latency: impl Fn(u64, u64) -> Option<u64>) -> String {
        for _ in 0..seconds {
            let start_ms = self.now_ms;
            self.now_ms += 1_000;
            for from in (0..=3).filter(|from| !self.silent.contains(from)) {
                let peers = &mut self.histories[from as usize];
                let disk = &mut self.disks[from as usize];
                for to in 1..=3 {
                    let history = if to == from { &mut *disk } else { peers.entry(NodeId(to)).or_default() };
                    history.start(start_ms);
                    if let Some(latency_ms) = latency(from, to).filter(|_| !self.silent.contains(&to)) {
                        history.finish(start_ms + latency_ms);
                    }
                }

                let disk = (from > 0).then(|| disk.end_interval(self.now_ms));
                let report = HealthReport {
                    node: from,
                    address: from.to_string(),
                    disk,
                    ..report_peers(peers, self.now_ms, 1_000)
                };
                self.monitor.on_report(report, self.now_ms);
            }

            let changes = self.monitor.tick(&self.state, self.now_ms);
            self.state.apply(MetadataCommand::Demote(changes));
        }

        let demoted = self
            .state
            .data_nodes()
            .filter_map(|node| Some(format!("{} {}", node.id, node.demotion.as_ref()?.reason)));
        demoted.collect()
    }
}

fn healthy(_from: u64, _to: u64) -> Option<u64> {
    Some(2)
}

/// Gives the probes that `is_affected` selects the latency `latency_ms`, or makes them fail.
fn fault(is_affected: fn(u64, u64) -> bool, latency_ms: Option<u64>) -> impl Fn(u64, u64) -> Option<u64> {
    move |from, to| if is_affected(from, to) { latency_ms } else { healthy(from, to) }
}

#[track_caller]
fn check(is_affected: fn(u64, u64) -> bool, latency_ms: Option<u64>, expected: &str) {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.run(5, fault(is_affected, latency_ms)), expected);
    for _ in 0..60 {
        assert_eq!(fixture.run(1, fault(is_affected, latency_ms)), expected);
    }
    assert_eq!(fixture.run(25, healthy), "");
}

#[test]
fn outliers_are_demoted_until_they_recover() {
    check(|from, to| (from, to) == (2, 2), Some(300), "2 slow_disk");
    check(|from, to| (from, to) == (2, 2), None, "2 hung_disk");
    check(|from, to| (from == 2) != (to == 2), Some(300), "2 slow_network");
    check(|from, to| (from == 2) != (to == 2), None, "2 partitioned");
    check(|from, to| from == 2 && to != 2, None, "2 partitioned");
    check(|from, to| (from, to) == (0, 3), None, "3 partitioned");
    check(|from, to| from * to == 6, None, "2 partitioned");
}

#[test]
fn common_faults_demote_no_node() {
    check(|_, _| true, Some(600), "");
    check(|from, to| from == to, None, "");
    check(|from, _| from == 0, None, "");
    check(|_, to| to == 2, Some(100), "");
}

#[test]
fn restarted_node_is_no_baseline_for_earlier_intervals() {
    for (observer, expected) in [(1, "2 slow_network"), (2, "2 slow_disk")] {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.run(8, |_, _| Some(300)), "");

        fixture.histories[1].remove(&NodeId(3));
        fixture.disks[1] = ProbeHistory::default();
        fixture.disks[3] = ProbeHistory::default();

        let latency = |from: u64, to: u64| Some(if (from, to) == (observer, 2) { 300 } else { 0 });
        assert_eq!(fixture.run(3, latency), "");
        assert_eq!(fixture.run(1, latency), expected);
    }
}

#[test]
fn survivor_of_two_crashes_is_not_demoted() {
    let mut fixture = Fixture::new();
    fixture.silent = vec![2, 3];
    assert_eq!(fixture.run(5, healthy), "");
}

#[test]
fn second_outage_is_flapping_and_yields_to_a_worse_fault() {
    let mut fixture = Fixture::new();
    for expected in ["", "1 flapping"] {
        fixture.silent = vec![1];
        fixture.run(4, healthy);
        fixture.silent.clear();
        assert_eq!(fixture.run(8, healthy), expected);
    }

    assert_eq!(fixture.run(3, fault(|from, to| (from, to) == (2, 2), None)), "2 hung_disk");
}

#[test]
fn flapping_node_is_demoted_if_its_heartbeats_resume_after_its_reports() {
    let mut fixture = Fixture::new();
    for expected in ["", "1 flapping"] {
        fixture.silent = vec![1];
        fixture.run(4, healthy);
        fixture.state.apply(MetadataCommand::Liveness(vec![(NodeId(1), false)]));

        fixture.silent.clear();
        fixture.run(2, healthy);
        fixture.state.apply(MetadataCommand::Liveness(vec![(NodeId(1), true)]));

        assert_eq!(fixture.run(6, healthy), expected);
    }
}

#[test]
fn suspect_primary_removes_only_a_follower_that_shuts_down() {
    let config = |in_sync: &[u64]| ShardConfig {
        shard: tricord_model::ShardId(0),
        epoch: tricord_model::Epoch(1),
        primary: Some(NodeId(1)),
        in_sync: in_sync.iter().copied().map(NodeId).collect(),
        joining: Vec::new(),
    };
    let is_deferred = |fixture: &Fixture| fixture.monitor.should_defer(&fixture.state, &config(&[1, 2]));
    let mut fixture = Fixture::new();
    fixture.state.shards = vec![config(&[1, 2, 3])];

    fixture.run(1, fault(|from, to| (from, to) == (0, 1), Some(300)));
    assert!(!is_deferred(&fixture));

    fixture.run(1, fault(|_, to| to == 1, Some(300)));
    assert!(is_deferred(&fixture));

    // An intermittent fault does not defer the removal forever.
    for _ in 0..HISTORY_INTERVALS / 2 {
        fixture.run(1, healthy);
        fixture.run(1, fault(|_, to| to == 1, Some(300)));
    }
    assert!(!is_deferred(&fixture));

    fixture.run(2, healthy);
    fixture.run(1, fault(|_, to| to == 1, Some(300)));
    assert!(is_deferred(&fixture));

    let (_, report) = fixture.monitor.reports.values().find(|(_, report)| report.node == 3).unwrap().clone();
    fixture.monitor.remove_report(&report.address);
    assert!(!is_deferred(&fixture));
}

#[test]
fn backoff_grows_with_each_demotion() {
    let mut fixture = Fixture::new();
    let mut seconds_to_readmit = || {
        fixture.run(10, fault(|from, to| (from, to) == (2, 2), Some(300)));
        (1..100).find(|_| fixture.run(1, healthy).is_empty()).unwrap()
    };
    assert_eq!([seconds_to_readmit(), seconds_to_readmit(), seconds_to_readmit()], [9, 14, 24]);
}
