//! Acknowledged entries survive power loss, failed fsyncs and restarts.

use super::*;
use crate::wal::files::RealFiles;

#[test]
fn everything_acknowledged_survives_a_power_cut() {
    for keep in [0, 1, 9, 40, 1000] {
        let files = LossyFiles::default();
        let (log, _) = open(&files, 2000).unwrap();
        let mut acknowledged = Vec::new();
        for seq in 1..=100 {
            for shard in 0..3 {
                log.append_and_wait(vec![entry(shard, seq)]).unwrap();
                acknowledged.push(entry(shard, seq));
            }
        }
        // These entries are submitted and may be in flight at the power loss.
        let _in_flight: Vec<_> = (101..120).map(|seq| log.append(vec![entry(0, seq)])).collect();
        let after = files.power_cut(keep);
        drop(log);
        let (log, replayed) = open(&after, 2000).unwrap();
        for shard in 0..3 {
            let of = |entries: &[Entry]| -> Vec<Entry> {
                entries.iter().filter(|entry| entry.shard == ShardId(shard)).cloned().collect()
            };
            let (found, expected) = (of(&replayed), of(&acknowledged));
            assert_eq!(found[..expected.len()], expected[..], "shard {shard}, {keep} unsynced bytes kept");
            assert_eq!(log.position(ShardId(shard)).seq, Seq(found.len() as u64));
        }
        let next = log.position(ShardId(1)).seq.next();
        log.append_and_wait(vec![entry(1, next.0)]).unwrap();
    }
}

#[test]
fn a_failed_fsync_leaves_no_hole_after_a_restart_and_a_power_loss() {
    for fails_truncate in [false, true] {
        let files = LossyFiles::default();
        let set_faults = |on: bool| {
            let mut disk = files.disk.lock();
            (disk.fails_sync, disk.fails_truncate) = (on, on && fails_truncate);
        };
        let (log, _) = open(&files, 1 << 20).unwrap();
        log.append_and_wait(vec![entry(0, 1)]).unwrap();
        set_faults(true);
        log.append_and_wait(vec![entry(0, 2)]).unwrap_err();
        drop(log);
        set_faults(false);

        // The rejected entry is replayed from the page cache only if it could not be truncated.
        let (log, replayed) = open(&files, 1 << 20).unwrap();
        assert_eq!(replayed.len(), 1 + usize::from(fails_truncate));
        (replayed.len() as u64 + 1..=5).for_each(|seq| log.append_and_wait(vec![entry(0, seq)]).unwrap());
        let (_, replayed) = open(&files.power_cut(0), 1 << 20).unwrap();
        assert_eq!(replayed, (1..=5).map(|seq| entry(0, seq)).collect::<Vec<_>>());
    }
}

#[test]
fn writes_that_wait_share_a_sync() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 1 << 20).unwrap();
    let held = files.disk.lock();
    let waiting: Vec<_> = (1..=500).map(|seq| log.append(vec![entry(0, seq)])).collect();
    drop(held);
    waiting.into_iter().for_each(|done| done.blocking_recv().unwrap().unwrap());
    let (entries, syncs) = log.counts();
    assert_eq!(entries, 500);
    assert!(syncs < 50, "{syncs} syncs");
}

#[test]
fn cuts_and_resets_are_kept() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 300).unwrap();
    (1..=9).for_each(|seq| log.append_and_wait(vec![entry(0, seq), entry(1, seq)]).unwrap());
    log.control(Kind::Cut, ShardId(0), Position { seq: Seq(4), epoch: Epoch(9) }).unwrap();
    log.append_and_wait(vec![Entry { epoch: Epoch(9), ..entry(0, 5) }]).unwrap();
    log.control(Kind::Reset, ShardId(1), Position { seq: Seq(100), epoch: Epoch(3) }).unwrap();
    log.append_and_wait(vec![entry(1, 101)]).unwrap();
    drop(log);
    let (log, replayed) = open(&files, 300).unwrap();
    let seqs = |shard| -> Vec<u64> {
        replayed.iter().filter(|entry| entry.shard == ShardId(shard)).map(|entry| entry.seq.0).collect()
    };
    assert_eq!((seqs(0), seqs(1)), (vec![1, 2, 3, 4, 5], vec![101]));
    assert_eq!(log.position(ShardId(0)), Position { seq: Seq(5), epoch: Epoch(9) });
    assert_eq!(log.epoch_at(ShardId(0), Seq(4)), Some(Epoch(1)));
    assert_eq!(log.epoch_at(ShardId(1), Seq(100)), Some(Epoch(3)));
    assert_eq!(log.epoch_at(ShardId(1), Seq(99)), None);
}

#[test]
fn a_cut_outlives_the_first_of_the_entries_that_it_undoes() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 300).unwrap();
    log.append_and_wait(vec![entry(0, 1)]).unwrap();
    (1..=9).for_each(|seq| log.append_and_wait(vec![entry(1, seq)]).unwrap());
    log.append_and_wait(vec![entry(0, 2), entry(1, 10)]).unwrap();
    log.control(Kind::Cut, ShardId(0), Position { seq: Seq(0), epoch: Epoch(2) }).unwrap();
    log.append_and_wait(vec![Entry { epoch: Epoch(2), ..entry(0, 1) }]).unwrap();
    // The truncated entry 1 no longer pins a segment. The truncated entry 2 is in a segment that shard 1
    // needs.
    let done = |shard| Some(Seq(if shard == ShardId(1) { 9 } else { 0 }));
    assert!(log.trim(0, &done, &|_| None).unwrap().removed > 0);
    drop(log);
    let (log, replayed) = open(&files, 300).unwrap();
    let kept: Vec<_> = replayed.iter().filter(|entry| entry.shard == ShardId(0)).collect();
    assert_eq!(kept.len(), 1);
    assert_eq!((kept[0].seq, kept[0].epoch), (Seq(1), Epoch(2)));
    assert_eq!(log.position(ShardId(0)), Position { seq: Seq(1), epoch: Epoch(2) });
}

#[test]
fn an_entry_out_of_order_is_refused_and_harms_nobody() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 1 << 20).unwrap();
    log.append_and_wait(vec![entry(0, 1)]).unwrap();
    assert!(matches!(error_of(log.append_and_wait(vec![entry(1, 1), entry(0, 3)])), Error::Gap { .. }));
    log.append_and_wait(vec![entry(1, 1), entry(0, 2)]).unwrap();
    drop(log);
    assert_eq!(open(&files, 1 << 20).unwrap().1.len(), 3);
}

#[test]
fn real_files_do_as_well() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3u64 {
        let config =
            LogConfig { dir: dir.path().join("log"), fsync: FsyncMode::Interval(1), segment_bytes: 500 };
        let opened = Opened::open(config, Arc::new(RealFiles)).unwrap();
        let count = live_entries(&opened).unwrap().len() as u64;
        assert_eq!(count, round * 20);
        let log = opened.start(Box::new(RecordingApplier::default())).unwrap();
        (1..=20).for_each(|n| log.append_and_wait(vec![entry(0, round * 20 + n)]).unwrap());
    }
}

#[test]
fn zeros_written_ahead_are_no_records_and_stay_in_no_closed_segment() {
    let (dir, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let open = |dir: &Path| {
        let config = LogConfig { dir: dir.to_owned(), ..config(FsyncMode::Always, 500) };
        Opened::open(config, Arc::new(RealFiles))
            .unwrap()
            .start(Box::new(RecordingApplier::default()))
            .unwrap()
    };
    let on_disk = |dir: &Path| -> Vec<u64> {
        let segments = segment::list(&RealFiles, dir).unwrap();
        segments.iter().map(|segment| segment.path.metadata().unwrap().len()).collect()
    };
    let log = open(dir.path());
    (1..=20).for_each(|seq| log.append_and_wait(vec![entry(0, seq)]).unwrap());
    let lens = on_disk(dir.path());
    let (last, closed) = lens.split_last().unwrap();
    assert!(closed.len() > 1 && closed.iter().all(|len| *len < 600) && *last > 100_000, "{lens:?}");
    for path in RealFiles.list(dir.path()).unwrap() {
        std::fs::copy(&path, crashed.path().join(path.file_name().unwrap())).unwrap();
    }
    let bytes = log.bytes();
    drop(log);
    assert_eq!(on_disk(dir.path()).iter().sum::<u64>(), bytes, "a stop leaves none");
    open(crashed.path()).append_and_wait(vec![entry(0, 21)]).unwrap();
    let all = open(crashed.path()).entries(ShardId(0), Seq(0), usize::MAX).unwrap().unwrap();
    assert_eq!(all, (1..=21).map(|seq| entry(0, seq)).collect::<Vec<_>>());
}
