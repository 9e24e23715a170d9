//! Deterministic simulation of the shard protocol. It runs the real state machines of `tricord_replication`
//! and the real metadata state and placement over a simulated network, disks and clocks with injected faults.
//!
//! A seed determines the entire run. These invariants are checked at every step:
//!
//! - Every acknowledged entry is on every in-sync replica and on at least `min_insync` disks.
//! - Committed entries never change. Entries restored from a backup count as committed.
//! - At most one node acknowledges writes in an epoch.
//! - A replica that may serve queries has every acknowledged entry.
//!
//! After the faults stop, the cluster must become healthy again. `tiering` adds the cold tier and its
//! invariants. `resize` changes the replica count and `min_insync`, and the invariants then use the published
//! `min_insync`. `liveness` adds demotions, and ends with a permanent fault that must not stop writes.
//!
//! `scale` is separate and not deterministic: it runs the real metadata service with simulated data nodes.
//!
//! Set `SIMULATE_SEEDS=1..50000` to run seeds other than the default ones. The liveness test adds its offset to them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed simulation should panic")]

mod clock;
mod cluster;
mod disk;
mod faults;
mod invariants;
mod liveness;
mod metadata;
mod mutation;
mod network;
mod node;
mod probes;
mod replica;
mod resize;
mod resync;
mod scale;
mod tiering;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::RunStats;
use faults::FaultKind;
use liveness::FIRST_LIVENESS_SEED;
use mutation::ProtocolMutation;
use resize::RESIZE_SEEDS;
use tiering::TieringEvent;

const DEFAULT_SEEDS: Range<u64> = 0..300;
/// The seeds of `make test-all`. Their two million steps must cover every fault and event.
const COVERAGE_SEEDS: Range<u64> = 0..2_000;
/// Number of seeds within which each mutation must be detected. Most are detected within 100.
const MUTANT_SEEDS: u64 = 4_000;
/// The minimum count of each event of the cold tier in [`COVERAGE_SEEDS`].
const MIN_TIERING_EVENTS: [(TieringEvent, u64); 13] = [
    (TieringEvent::CommittedRecord, 5_000),
    (TieringEvent::InstalledRecord, 10_000),
    (TieringEvent::RejectedRecord, 10),
    (TieringEvent::RetiredEntry, 5_000),
    (TieringEvent::TruncatedEntry, 20),
    (TieringEvent::Compaction, 500),
    (TieringEvent::ReusedObject, 500),
    (TieringEvent::DeletedObject, 2_000),
    (TieringEvent::FailedRequest, 2_000),
    (TieringEvent::CanceledUpload, 100),
    (TieringEvent::CrashDuringUpload, 100),
    (TieringEvent::SnapshotWithObjects, 300),
    (TieringEvent::RestoreDuringMove, 20),
];

fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("SIMULATE_SEEDS") else { return default };
    let (from, to) = text.split_once("..").expect("SIMULATE_SEEDS must have the form FROM..TO");
    from.parse().expect("invalid start of SIMULATE_SEEDS")..to.parse().expect("invalid end of SIMULATE_SEEDS")
}

/// Runs the seeds on all cores, and stops at the first violated invariant.
fn run_all(seeds: Range<u64>, mutation: Option<ProtocolMutation>) -> Result<RunStats, String> {
    let next = AtomicU64::new(seeds.start);
    let total = Mutex::new(Ok(RunStats::default()));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while total.lock().unwrap().is_ok() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let result = cluster::run(seed, mutation);
                    let mut total = total.lock().unwrap();
                    match (&mut *total, result) {
                        (Ok(total), Ok(stats)) => total.add(&stats),
                        (Ok(_), Err(violation)) => *total = Err(violation),
                        (Err(_), _) => {}
                    }
                }
            });
        }
    });
    total.into_inner().unwrap()
}

#[test]
fn invariants_hold_and_cluster_recovers() {
    let seeds = seeds(DEFAULT_SEEDS);
    let checks_coverage = seeds.start == COVERAGE_SEEDS.start && seeds.end >= COVERAGE_SEEDS.end;
    let total = run_all(seeds, None).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{total:#?}");
    if checks_coverage {
        assert!(total.steps >= 2_000_000, "{total:?}");
        assert!(total.acknowledged > 100_000 && total.reads > 1_000_000, "{total:?}");
        assert!(total.epochs > 10_000 && total.snapshots > 1_000 && total.truncations > 100, "{total:?}");
        assert!(total.releases > 100 && total.restored > 200, "{total:?}");
        assert!(total.dropped_shards > 100 && total.lost_disks > 100, "{total:?}");
        assert!(total.faults_during_promotion > 500 && total.rejected_snapshots > 50, "{total:?}");
        assert!(total.resyncs > 100 && total.epoch_requests > 50, "{total:?}");
        let missing = FaultKind::ALL.iter().find(|fault| !total.faults.contains_key(fault));
        assert_eq!(missing, None, "{total:?}");
        for (event, min_count) in MIN_TIERING_EVENTS {
            assert!(total.tiering.count(event) >= min_count, "{event:?} is too rare: {total:?}");
        }
    }
}

#[test]
fn detects_every_injected_bug() {
    for mutation in ProtocolMutation::SHARD_PROTOCOL.into_iter().chain(ProtocolMutation::COLD_TIER) {
        let caught = run_all(mutation.first_seed()..MUTANT_SEEDS, Some(mutation));
        let violation = caught.err().unwrap_or_else(|| panic!("{mutation:?} was not caught"));
        println!("{mutation:?}: {}", violation.lines().next().unwrap_or_default());
    }
}

#[test]
fn invariants_hold_while_replication_settings_change() {
    let total = run_all(RESIZE_SEEDS, None).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(total.raised_min_insyncs > 100 && total.lowered_min_insyncs > 100, "{total:?}");
    assert!(total.lowered_replica_counts > 100 && total.lost_disks > 10, "{total:?}");

    let caught = run_all(RESIZE_SEEDS, Some(ProtocolMutation::RaiseMinInsyncAtOnce));
    assert!(caught.is_err(), "a premature min_insync was not caught");
}

#[test]
fn permanent_fault_stops_writes_only_without_demotion() {
    let seeds = seeds(0..100);
    let seeds = FIRST_LIVENESS_SEED + seeds.start..FIRST_LIVENESS_SEED + seeds.end;
    let checks_coverage = seeds.end - seeds.start >= 100;
    let total = run_all(seeds, None).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(!checks_coverage || total.revoked_leases > 0, "{total:?}");
    println!("{} demotions, and a stall of at most {} ms", total.demotions, total.longest_stall_ms);

    let seeds = FIRST_LIVENESS_SEED..FIRST_LIVENESS_SEED + MUTANT_SEEDS;
    let violation = run_all(seeds, Some(ProtocolMutation::DisableDemotion)).unwrap_err();
    assert!(violation.contains("accepts no writes"), "{violation}");
}
