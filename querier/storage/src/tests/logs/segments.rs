//! Tests of the memory usage of log segments, and of block merges on disk.

use super::*;

#[test]
fn sealing_frees_memory_and_replay_needs_no_more() {
    let mut node = TestNode::new();
    for n in 0..50 {
        node.write_logs(0, &[("a", DAY_START_MS + n, format!("request {n}"))]);
    }
    let buffered = node.store().memory_usage().memtable_bytes;
    let total = node.store().core.shards.memory_bytes();

    node.store().maintain_segments(DAY_START_MS, 1).unwrap();
    node.store().maintain_segments(DAY_START_MS + 60_000, 2).unwrap();
    let sealed = node.store().memory_usage().memtable_bytes;
    assert!(sealed < buffered / 4, "{sealed} of {buffered} bytes");
    assert_eq!(total - node.store().core.shards.memory_bytes(), buffered - sealed);

    node.reopen();
    assert_eq!(node.store().memory_usage().memtable_bytes, sealed);

    node.commit_all();
    assert_eq!(node.store().flush().unwrap().logs, 50);
    assert_eq!(node.store().memory_usage().memtable_bytes, 0);
}

#[test]
fn backfill_is_sealed_only_after_it_has_stopped() {
    let node = TestNode::new();
    for n in 0..50 {
        node.write_logs(0, &[("a", DAY_START_MS + n, format!("request {n}"))]);
    }
    let buffered = node.store().memory_usage().memtable_bytes;
    let is_sealed_at = |now_ms: i64| {
        node.store().maintain_segments(now_ms, 1).unwrap();
        node.store().memory_usage().memtable_bytes < buffered / 4
    };

    let start_ms = NOW_MS + 86_400_000;
    assert!(!is_sealed_at(start_ms));
    node.store().maintain(start_ms + 50_000).unwrap();
    assert!(!is_sealed_at(start_ms + 60_000), "the buffer is old, but its window is new");
    assert!(is_sealed_at(start_ms + 80_000));
}

#[test]
fn compaction_merges_the_small_blocks_of_a_window() {
    let node = TestNode::new();
    let records: Vec<TestLogRecord> = (0..3).map(|n| ("a", DAY_START_MS, format!("request {n}"))).collect();
    for record in records.chunks(1) {
        node.write_logs(0, record);
        node.store().flush().unwrap();
    }
    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);

    let mut found = CollectedRecords::default();
    node.reader().scan_logs(&LogsQuery { forward: true, ..match_all_query() }, &mut found).unwrap();
    let orders: Vec<u64> = found.records.iter().map(|((_, _, order), _)| *order).collect();
    assert_eq!(orders, [0, 1, 2], "the records are consecutive rows of one block");
    assert_eq!(node.query_logs(&match_all_query()), records);
}
