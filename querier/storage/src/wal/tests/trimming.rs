//! Rolling and removing segments.

use super::*;

#[test]
fn entries_are_readable_until_trimmed() {
    let files = LossyFileSystem::default();
    let (wal, _) = open(&files, 300).unwrap();
    (1..=40).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    let read = wal.entries(ShardId(0), Seq(10), 200).unwrap().unwrap();
    assert_eq!(read, (11..11 + read.len() as u64).map(|seq| entry(0, seq)).collect::<Vec<_>>());
    assert_eq!(wal.entries(ShardId(0), Seq(10), 0).unwrap().unwrap(), [entry(0, 11)]);
    assert_eq!(wal.entries(ShardId(0), Seq(40), 100).unwrap(), Some(Vec::new()));

    assert_eq!(wal.trim(0, &|_| Some(Seq(0)), &|_| None).unwrap(), TrimStats::default());
    assert!(wal.trim(0, &|_| Some(Seq(25)), &|_| None).unwrap().removed > 0);
    assert_eq!(wal.entries(ShardId(0), Seq(1), 200).unwrap(), None);
    assert_eq!(wal.entries(ShardId(0), Seq(25), 1).unwrap(), Some(vec![entry(0, 26)]));
    let last_entries = wal.shared.index.read().last_entries_through(u64::MAX);
    assert_eq!(last_entries, [(ShardId(0), Seq(40))]);
    drop(wal);
    let (wal, replayed) = open(&files, 300).unwrap();
    assert!(replayed.first().unwrap().seq <= Seq(26));
    assert_eq!(wal.position(ShardId(0)).seq, Seq(40));
}

#[test]
fn keeps_limited_segments_for_lagging_replicas() {
    let (wal, _) = open(&LossyFileSystem::default(), 300).unwrap();
    (1..=80).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    let all_flushed = |_| Some(Seq(80));
    let replicated = |seq| move |_| Some(Seq(seq));
    let closed = || wal.shared.closed_segments().len();
    let initial_segments = closed();
    assert!(initial_segments > 8, "{initial_segments} segments");
    let stats = wal.trim(100, &all_flushed, &replicated(0)).unwrap();
    assert_eq!(stats.removed, 0);
    assert!(stats.retained_bytes > 300 * initial_segments as u64 && stats.retained_bytes < wal.bytes());
    assert!(wal.trim(100, &all_flushed, &replicated(20)).unwrap().removed > 0);
    assert!(wal.entries(ShardId(0), Seq(20), 1).unwrap().is_some());
    let remaining = closed();
    assert_eq!(
        wal.trim(3, &all_flushed, &replicated(20)).unwrap().removed,
        remaining - 3,
        "a replica that lags too far needs a snapshot"
    );
    assert_eq!(wal.entries(ShardId(0), Seq(20), 1).unwrap(), None);
    assert_eq!(wal.trim(3, &all_flushed, &|_| None).unwrap(), TrimStats { removed: 3, retained_bytes: 0 });
}

#[test]
fn concurrent_trims_remove_each_segment_once() {
    let (wal, _) = open(&LossyFileSystem::default(), 300).unwrap();
    (1..=40).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    let closed = wal.shared.closed_segments().len();
    let flushed = |_| Some(Seq(40));
    // A second trim runs to completion inside the first trim's callback.
    let trim_reentrantly = |shard| {
        assert_eq!(wal.trim(0, &flushed, &|_| None).unwrap().removed, closed);
        flushed(shard)
    };
    assert_eq!(wal.trim(0, &trim_reentrantly, &|_| None).unwrap().removed, 0);
}

#[test]
fn roll_closes_only_nonempty_segments() {
    let files = LossyFileSystem::default();
    let (wal, _) = open(&files, 1 << 20).unwrap();
    (1..=3).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    (0..3).for_each(|_| wal.roll().unwrap());
    assert_eq!(wal.shared.closed_segments(), [1]);
    wal.append_and_wait(vec![entry(0, 4)]).unwrap();
    assert_eq!(wal.trim(0, &|_| Some(Seq(3)), &|_| None).unwrap().removed, 1);
    drop(wal);
    let (wal, replayed) = open(&files.simulate_power_loss(0), 1 << 20).unwrap();
    assert_eq!(replayed, [entry(0, 4)]);
    assert_eq!(wal.position(ShardId(0)).seq, Seq(4));
}
