//! Builds data directories with many kinds of files for the corruption tests.

use super::compaction::{DAY_START_MS, LATER_MS, fill};
use super::logs::TestLogRecord;
use super::*;

/// Writes log records to a window, with enough random content that they do not compress to almost nothing.
fn write_logs(node: &TestNode, shard: u32, window: i64) {
    let record = |n: i64| -> TestLogRecord {
        let word = (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(window as u32);
        (
            ["a", "b", "c"][n as usize % 3],
            DAY_START_MS + window * WINDOW_MS + n,
            format!("order {word:016x} took {n} ms"),
        )
    };
    node.write_logs(shard, &(0..300).map(record).collect::<Vec<_>>());
}

/// Builds a directory with compacted windows, uncompacted windows, data that is only in the WAL, and state
/// rows in both RocksDB's own WAL and its SST files.
pub(super) fn compacted_node() -> TestNode {
    let mut node = TestNode::with_config(|config| config.segment_bytes = 2000);
    (0..12).for_each(|window| write_logs(&node, (window % 2) as u32, window));
    fill(&node, 0..12);
    node.store().compact(LATER_MS, false, &|_| true).unwrap();
    (12..15).for_each(|window| write_logs(&node, (window % 2) as u32, window));
    fill(&node, 12..15);
    // Write enough for a file with many blocks, so that corruption affects only one of them.
    let value = |n: u32, offset_ms: i64| (f64::from(n) + offset_ms as f64).sin();
    let samples = |n| {
        (0..20)
            .map(|offset_ms| (DAY_START_MS + 13 * WINDOW_MS + offset_ms, value(n, offset_ms)))
            .collect::<Vec<_>>()
    };
    node.write(0, batch((0..2000).map(|n| series("wide", n, &samples(n))).collect()));
    node.store().flush().unwrap();
    rewrite_state_rows(&node);
    node.store().core.rocks.flush(keys::STATE).unwrap();
    node.write(1, batch((0..200).map(|n| series("late", n, &samples(n))).collect()));
    node.store().flush().unwrap();
    for n in 0..60 {
        let t_ms = DAY_START_MS + 15 * WINDOW_MS + n * 1000;
        node.write(n as u32 % 2, batch((0..5).map(|i| series("a", i, &[(t_ms, n as f64)])).collect()));
    }
    (0..2).for_each(|shard| write_logs(&node, shard, 16));
    node.store = None;
    node
}

/// Builds a directory with many level 0 (L0) files. Dropping a shard and flushing RocksDB creates an L0 file,
/// and later SST files that overlap it are also ingested into L0.
pub(super) fn node_with_l0_files() -> TestNode {
    let node = TestNode::with_config(|config| config.segment_bytes = 2000);
    let fill_windows = |windows: std::ops::Range<i64>| {
        for window in windows {
            let t_ms = DAY_START_MS + window * WINDOW_MS;
            for shard in 0..3 {
                let list =
                    (0..40).map(|n| series("b", n, &[(t_ms, f64::from(n)), (t_ms + 1, 1.0)])).collect();
                let spans = vec![span(window as u8, shard as u8, t_ms)];
                node.write(shard, Batch { series: list, spans, ..Batch::default() });
                write_logs(&node, shard, window);
            }
            node.store().flush().unwrap();
        }
    };
    fill_windows(0..4);
    let rocks = &node.store().core.rocks;
    let flush_rocksdb = || keys::FAMILIES.iter().for_each(|family| rocks.flush(family.name).unwrap());
    // Reinstall the shard with the same generation numbers.
    let (position, chunks) = node.store().snapshot(ShardId(2)).unwrap();
    let chunks: Vec<_> = chunks.collect();
    node.store().drop_shard(ShardId(2)).unwrap();
    flush_rocksdb();
    node.store().install(ShardId(2), position, &mut chunks.into_iter()).unwrap();
    fill_windows(2..6);
    node.store().drop_shard(ShardId(2)).unwrap();
    flush_rocksdb();
    let l0_file_count =
        |family| rocks.file_stats(family).unwrap().into_iter().filter(|(_, level, _)| *level == 0).count();
    // RocksDB can compact L0 at any time, so retry until there are several L0 files.
    for round in 0..50 {
        fill_late(&node, round);
        if l0_file_count(keys::INDEX) > 1 && l0_file_count(keys::DATA) > 1 {
            break;
        }
        node.store().create_shard(ShardId(2)).unwrap();
        node.store().drop_shard(ShardId(2)).unwrap();
        flush_rocksdb();
    }
    node
}

/// Writes and flushes late data for an existing window.
fn fill_late(node: &TestNode, round: i64) {
    for shard in 0..2 {
        let t_ms = DAY_START_MS + WINDOW_MS + 1000 * round;
        let late = (0..40).map(|n| series("c", n, &[(t_ms + i64::from(n), 2.0)])).collect();
        node.write(shard, batch(late));
    }
    node.store().flush().unwrap();
}

/// Rewrites the `state` column family, as the repair of unreadable rows does.
fn rewrite_state_rows(node: &TestNode) {
    let core = &node.store().core;
    let mut rows = Vec::new();
    let collect_row = &mut |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(true)
    };
    core.rocks.scan::<Error>(keys::STATE, &[], &[0xff; 8], collect_row).unwrap();
    let fill = &mut |fresh: &mut tricord_rocks::ColumnFamilyRewrite<'_>| {
        rows.iter().try_for_each(|(key, value)| fresh.put(key, value))
    };
    core.rocks.rewrite_family::<tricord_rocks::Error>(keys::STATE, fill).unwrap();
}
