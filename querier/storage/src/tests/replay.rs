//! Tests of a store that is used before its WAL replay has finished.

use super::*;

/// Returns a reopened node that has not replayed its three shards, and the expected samples. Each shard has
/// one sample on disk and one in the WAL.
fn node_before_replay() -> (TestNode, BTreeMap<Labels, Vec<Sample>>) {
    let mut node = TestNode::new();
    for t_ms in [T0, T0 + 1] {
        node.store().flush().unwrap();
        for shard in 0..3 {
            node.store().store_epoch(ShardId(shard), Epoch(1)).unwrap();
            node.write(shard, batch(vec![series("a", shard, &[(t_ms, 1.0)])]));
        }
    }
    let expected = node.all_samples();
    reopen_without_replay(&mut node);
    (node, expected)
}

fn reopen_without_replay(node: &mut TestNode) {
    node.store = None;
    node.store = Some(Store::open_with_deferred_replay(node.config.clone()).unwrap());
}

fn series_in_memory(node: &TestNode) -> [u64; 3] {
    [0, 1, 2].map(|shard| node.store().series_count(ShardId(shard)))
}

#[test]
fn shard_is_replayed_on_first_use() {
    let (node, expected) = node_before_replay();
    let store = node.store();
    store.store_epoch(ShardId(1), Epoch(2)).unwrap();
    store.commit(ShardId(1), Seq(2));
    store.retain_wal(ShardId(1), None);
    assert_eq!((store.stats().series, store.corruption(ShardId(1)).is_none()), (0, true));
    assert_eq!(series_in_memory(&node), [0; 3], "these calls must not trigger a replay");
    let reader = store.reader(&[ShardId(1)], &Tenant::default(), i64::MIN);
    assert_eq!(reader.select(&[], i64::MIN, NOW_MS, 9).unwrap()[0].1.t_ms, [T0, T0 + 1]);
    assert_eq!((series_in_memory(&node), store.is_replayed()), ([0, 1, 0], false));
    assert_eq!((store.stored_epoch(ShardId(1)), store.committed(ShardId(1))), (Epoch(2), Seq(2)));
    store.replay(&|_| true).unwrap();
    assert_eq!((series_in_memory(&node), store.is_replayed()), ([1; 3], true));
    assert_eq!(node.all_samples(), expected);
}

#[test]
fn write_is_applied_after_replayed_entries() {
    let (mut node, _) = node_before_replay();
    node.write(0, batch(vec![series("a", 0, &[(T0 + 1, 9.0), (T0 + 2, 2.0)]), series("b", 0, &[(T0, 3.0)])]));
    for _ in 0..2 {
        let all = node.all_samples();
        assert_eq!(floats(&all[&labels("a", 0)]), [(T0, 1.0), (T0 + 1, 1.0), (T0 + 2, 2.0)]);
        assert_eq!(floats(&all[&labels("b", 0)]), [(T0, 3.0)]);
        reopen_without_replay(&mut node);
    }
}

#[test]
fn replicated_entry_is_applied_once() {
    let ((node, _), (primary, _)) = (node_before_replay(), node_before_replay());
    primary.write(2, batch(vec![series("a", 2, &[(T0 + 2, 2.0)])]));
    let entries = primary.store().entries(ShardId(2), Seq(2), 1).unwrap().unwrap();
    node.store().append(entries).blocking_recv().unwrap().unwrap();
    assert_eq!(node.store().stats().samples, 2, "one replayed sample and one new sample");
    assert_eq!(node.all_samples(), primary.all_samples());
}

#[test]
fn wal_of_unreplayed_shard_is_not_trimmed() {
    let (mut node, expected) = node_before_replay();
    node.store().maintain(NOW_MS).unwrap();
    reopen_without_replay(&mut node);
    node.store().flush().unwrap();
    // Closing the store before the replay loses no data either.
    reopen_without_replay(&mut node);
    reopen_without_replay(&mut node);
    assert_eq!(node.all_samples(), expected);
}

#[test]
fn concurrent_readers_see_fully_replayed_shard() {
    let (node, expected) = node_before_replay();
    std::thread::scope(|scope| {
        scope.spawn(|| node.store().replay(&|_| true).unwrap());
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(node.all_samples(), expected));
        }
    });
    assert_eq!(node.store().stats().samples, 3);
}

/// Returns a closed node with several WAL segments, and the path of the first segment.
fn node_with_closed_segments() -> (TestNode, std::path::PathBuf) {
    let mut node = TestNode::with_config(|config| config.segment_bytes = 1024);
    for offset_ms in 0..30 {
        (0..3).for_each(|shard| {
            _ = node.write(shard, batch(vec![series("a", shard, &[(T0 + offset_ms, 1.0)])]))
        });
    }
    node.store = None;
    let first_segment = wal::segment::path(&wal::directory(&node.config.dir), 1);
    (node, first_segment)
}

fn modify_file(path: &std::path::Path, modify: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    modify(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn corrupt_closed_segment_fences_shard_until_restored() {
    let (mut node, first_segment) = node_with_closed_segments();
    let bytes = std::fs::read(&first_segment).unwrap();
    let mut records = wal::segment::records(&bytes).map(|record| record.unwrap().0);
    let entry = records.find(|record| record.kind == wal::record::RecordKind::Entry).unwrap();
    let (last, location) =
        (entry.offset as usize + entry.len as usize - 1, format!("01.log at byte {}", entry.offset));
    modify_file(&first_segment, |bytes| bytes[last] ^= 1);
    assert!(
        node.open().unwrap_err().to_string().contains(&location),
        "a full open must detect the corruption"
    );
    reopen_without_replay(&mut node);
    assert!(node.store().replay(&|_| true).is_err());
    let errors =
        [0, 1, 2].map(|shard| node.store().corruption(ShardId(shard)).map(|error| error.to_string()));
    assert!(matches!(&errors, [Some(text), None, None] if text.contains(&location)), "{errors:?}");
    node.store().flush().unwrap();
    node.store().maintain(NOW_MS).unwrap();
    node.store = None;
    modify_file(&first_segment, |bytes| bytes[last] ^= 1);
    reopen_without_replay(&mut node);
    assert_eq!(node.sample_count(&Tenant::default()), 90);
}

#[test]
fn ignores_corrupt_or_mismatched_summary() {
    let (mut node, first_segment) = node_with_closed_segments();
    let summary = first_segment.with_extension("log.summary");
    modify_file(&summary, |bytes| bytes[3] ^= 1);
    reopen_without_replay(&mut node);
    assert_eq!(node.sample_count(&Tenant::default()), 90);
    node.store = None;
    modify_file(&summary, |bytes| bytes[3] ^= 1);
    modify_file(&first_segment, |bytes| bytes.truncate(bytes.len() - 1));
    assert!(Store::open_with_deferred_replay(node.config.clone()).is_err_and(|error| error.is_corruption()));
}

#[test]
fn summaries_are_removed_with_their_segments() {
    let (mut node, first_segment) = node_with_closed_segments();
    let orphan = first_segment.with_file_name("00000000000000000000.log.summary");
    std::fs::write(orphan, b"").unwrap();
    reopen_without_replay(&mut node);
    (0..3).map(ShardId).for_each(|shard| node.store().commit(shard, node.store().position(shard).seq));
    node.store().flush().unwrap();
    assert_eq!(std::fs::read_dir(first_segment.parent().unwrap()).unwrap().count(), 1);
}
