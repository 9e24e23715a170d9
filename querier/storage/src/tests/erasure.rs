//! Tests of trace erasure. An erased trace is hidden immediately, and leaves no counts or index entries behind.

use super::compaction::{DAY_START_MS, LATER_MS};
use super::sampling::{SHARD, count_spans, sample, write};
use super::*;
use crate::traces::RollupResolution;

const BY_MINUTE: RollupResolution =
    RollupResolution { unit_ns: 60_000_000_000, needs_names: false, needs_durations: true, service: None };

fn erase(node: &TestNode, trace: u8) {
    node.delete(SHARD.0, &DeletionSpec::erasure(vec![TraceId([trace; 16])]).unwrap());
}

fn clean(node: &TestNode) {
    assert_eq!(node.store().clean_tombstones(LATER_MS, &|_| true).unwrap().pending_deletes, 0);
    assert_eq!(node.store().request_scrub(&Tenant::default()), ScrubProgress::default());
}

fn trace_len(node: &TestNode, trace: u8) -> usize {
    node.reader().trace(&TraceId([trace; 16]), 0, u64::MAX / 2).unwrap().len()
}

#[test]
fn erasure_removes_only_the_earlier_spans_of_its_traces() {
    let mut node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..41, 1..7, DAY_START_MS);
    node.store().flush().unwrap();
    write(&node, 1..41, 1..4, DAY_START_MS + WINDOW_MS);

    erase(&node, 7);
    assert_eq!((trace_len(&node, 7), trace_len(&node, 8)), (0, 9));

    // This span equals an erased one, so the flush must not treat it as a duplicate.
    write(&node, 7..8, 1..2, DAY_START_MS);
    let check = |node: &TestNode, stage: &str| {
        let (rolled_up, read, _) = count_spans(node, Some(&BY_MINUTE));
        assert_eq!((trace_len(node, 7), node.spans().len(), rolled_up + read), (1, 352, 352), "{stage}");
    };
    check(&node, "erased");
    node.reopen();
    node.store().commit(SHARD, node.store().position(SHARD).seq);
    check(&node, "replayed");

    assert_eq!(node.store().request_scrub(&Tenant::default()).on_disk, 1);
    assert_eq!(node.store().request_scrub(&Tenant::self_monitoring()).on_disk, 0);
    clean(&node);
    check(&node, "cleaned");
    node.store().compact(LATER_MS, true, &|_| true).unwrap();
    check(&node, "compacted");

    node.store = None;
    let report = crate::check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
}

#[test]
fn erasure_keeps_the_counts_and_weights_of_sampling() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..41, 1..4, DAY_START_MS);
    node.store().flush().unwrap();
    sample(&node, (DAY_START_MS, DAY_START_MS + 48 * WINDOW_MS - 1));
    node.store().flush().unwrap();
    clean(&node);

    // Sampling has kept the 20 odd traces, each with a weight of 3.
    erase(&node, 7);
    node.store().flush().unwrap();
    clean(&node);

    assert_eq!(count_spans(&node, Some(&BY_MINUTE)), (39 * 3, 0, 0));
    assert_eq!(count_spans(&node, None), (0, 19 * 3, 19 * 3 * 3));
    assert!(!node.reader().is_sampled_out(&TraceId([7; 16]), 0, u64::MAX / 2).unwrap());
}

#[test]
fn progress_waits_for_the_bytes_of_removed_shards_and_archives() {
    const MARKER: &[u8] = b"qzErased7Kx9w";
    let has_marker = |node: &TestNode| {
        let files = std::fs::read_dir(node.config.dir.join("rocks")).unwrap();
        let mut contents = files.filter_map(|file| std::fs::read(file.unwrap().path()).ok());
        contents.any(|bytes| bytes.windows(MARKER.len()).any(|window| window == MARKER))
    };
    let owner = Tenant::default();
    let [deleted, kept] = ["deleted", "kept"].map(|name| owner.archive(name).unwrap());

    for is_shard_removed in [false, true] {
        let mut node = TestNode::new();
        let marked = SpanRecord { span: Bytes::from_static(MARKER), ..span(1, 1, T0) };
        node.write_as(&deleted, 0, Batch { spans: vec![marked], ..Batch::default() });
        node.write_as(&kept, 1, Batch { spans: vec![span(2, 1, T0)], ..Batch::default() });
        node.store().flush().unwrap();
        assert_eq!(node.store().request_scrub(&owner).on_disk, 0);

        if is_shard_removed {
            node.store().drop_shard(ShardId(0)).unwrap();
        } else {
            node.delete_as(&deleted, 0, &DeletionSpec::whole_archive());
            node.store().flush().unwrap();
        }

        // The daily cleanup removes the archive's tombstone, but not its bytes.
        node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
        node.reopen();
        assert!(has_marker(&node));
        assert_eq!((node.store().stats().tombstones, node.store().request_scrub(&owner).on_disk), (0, 1));

        clean(&node);
        assert!(!has_marker(&node));
        node.reopen();
        assert_eq!(node.store().request_scrub(&owner).on_disk, 0);
    }
}
