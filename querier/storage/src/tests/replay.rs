//! Tests of a store that is used before its WAL replay has finished.

use super::*;

/// Returns a reopened node that has not replayed its three shards, and the expected samples. Each shard has
/// one sample on disk and one in the WAL.
fn opened_early() -> (Node, BTreeMap<Labels, Vec<Sample>>) {
    let mut node = Node::new();
    for at in [T0, T0 + 1] {
        node.store().flush().unwrap();
        for shard in 0..3 {
            node.store().store_epoch(ShardId(shard), Epoch(1)).unwrap();
            node.write(shard, batch(vec![series("a", shard, &[(at, 1.0)])]));
        }
    }
    let expected = node.all();
    reopen_early(&mut node);
    (node, expected)
}

fn reopen_early(node: &mut Node) {
    node.store = None;
    node.store = Some(Store::open_early(node.config.clone()).unwrap());
}

fn series_in_memory(node: &Node) -> [u64; 3] {
    [0, 1, 2].map(|shard| node.store().series_in(ShardId(shard)))
}

#[test]
fn a_shard_is_read_back_by_who_needs_it() {
    let (node, expected) = opened_early();
    let store = node.store();
    store.store_epoch(ShardId(1), Epoch(2)).unwrap();
    store.commit(ShardId(1), Seq(2));
    store.hold(ShardId(1), None);
    assert_eq!((store.stats().series, store.damage(ShardId(1)).is_none()), (0, true));
    assert_eq!(series_in_memory(&node), [0; 3], "a start needs none of them");
    let reader = store.reader(&[ShardId(1)], &Tenant::default(), i64::MIN);
    assert_eq!(reader.select(&[], i64::MIN, NOW, 9).unwrap()[0].1.t_ms, [T0, T0 + 1]);
    assert_eq!((series_in_memory(&node), store.is_replayed()), ([0, 1, 0], false));
    assert_eq!((store.stored_epoch(ShardId(1)), store.committed(ShardId(1))), (Epoch(2), Seq(2)));
    store.replay(&|_| true).unwrap();
    assert_eq!((series_in_memory(&node), store.is_replayed()), ([1; 3], true));
    assert_eq!(node.all(), expected);
}

#[test]
fn a_write_comes_behind_what_the_log_has() {
    let (mut node, _) = opened_early();
    node.write(0, batch(vec![series("a", 0, &[(T0 + 1, 9.0), (T0 + 2, 2.0)]), series("b", 0, &[(T0, 3.0)])]));
    for _ in 0..2 {
        let all = node.all();
        assert_eq!(floats(&all[&labels("a", 0)]), [(T0, 1.0), (T0 + 1, 1.0), (T0 + 2, 2.0)]);
        assert_eq!(floats(&all[&labels("b", 0)]), [(T0, 3.0)]);
        reopen_early(&mut node);
    }
}

#[test]
fn an_entry_of_another_primary_is_applied_once() {
    let ((node, _), (primary, _)) = (opened_early(), opened_early());
    primary.write(2, batch(vec![series("a", 2, &[(T0 + 2, 2.0)])]));
    let entries = primary.store().entries(ShardId(2), Seq(2), 1).unwrap().unwrap();
    node.store().append(entries).blocking_recv().unwrap().unwrap();
    assert_eq!(node.store().stats().samples, 2, "one of the replay, and the new one");
    assert_eq!(node.all(), primary.all());
}

#[test]
fn no_log_is_trimmed_of_a_shard_that_is_not_read() {
    let (mut node, expected) = opened_early();
    node.store().maintain(NOW).unwrap();
    reopen_early(&mut node);
    node.store().flush().unwrap();
    // Closing the store before the replay loses no data either.
    reopen_early(&mut node);
    reopen_early(&mut node);
    assert_eq!(node.all(), expected);
}

#[test]
fn threads_that_need_a_shard_at_once_all_see_all_of_it() {
    let (node, expected) = opened_early();
    std::thread::scope(|scope| {
        scope.spawn(|| node.store().replay(&|_| true).unwrap());
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(node.all(), expected));
        }
    });
    assert_eq!(node.store().stats().samples, 3);
}

/// Returns a closed node with several WAL segments, and the path of the first segment.
fn with_closed_segments() -> (Node, std::path::PathBuf) {
    let mut node = Node::with(|config| config.segment_bytes = 1024);
    for at in 0..30 {
        (0..3).for_each(|shard| _ = node.write(shard, batch(vec![series("a", shard, &[(T0 + at, 1.0)])])));
    }
    node.store = None;
    let first = wal::segment::path(&wal::directory(&node.config.dir), 1);
    (node, first)
}

fn change(path: &std::path::Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn damage_in_a_segment_with_a_summary_fences_its_shard_until_the_file_is_restored() {
    let (mut node, first) = with_closed_segments();
    let bytes = std::fs::read(&first).unwrap();
    let mut records = wal::segment::records(&bytes).map(|record| record.unwrap().0);
    let entry = records.find(|record| record.kind == wal::record::Kind::Entry).unwrap();
    let (last, place) =
        (entry.offset as usize + entry.len as usize - 1, format!("01.log at byte {}", entry.offset));
    change(&first, |bytes| bytes[last] ^= 1);
    assert!(node.open().unwrap_err().to_string().contains(&place), "who reads all at once sees it");
    reopen_early(&mut node);
    assert!(node.store().replay(&|_| true).is_err());
    let damage = [0, 1, 2].map(|shard| node.store().damage(ShardId(shard)).map(|error| error.to_string()));
    assert!(matches!(&damage, [Some(text), None, None] if text.contains(&place)), "{damage:?}");
    node.store().flush().unwrap();
    node.store().maintain(NOW).unwrap();
    node.store = None;
    change(&first, |bytes| bytes[last] ^= 1);
    reopen_early(&mut node);
    assert_eq!(node.samples_of(&Tenant::default()), 90);
}

#[test]
fn a_summary_that_does_not_fit_is_passed_over() {
    let (mut node, first) = with_closed_segments();
    let summary = first.with_extension("log.summary");
    change(&summary, |bytes| bytes[3] ^= 1);
    reopen_early(&mut node);
    assert_eq!(node.samples_of(&Tenant::default()), 90);
    node.store = None;
    change(&summary, |bytes| bytes[3] ^= 1);
    change(&first, |bytes| bytes.truncate(bytes.len() - 1));
    assert!(Store::open_early(node.config.clone()).is_err_and(|error| error.is_damage()));
}

#[test]
fn summaries_go_with_their_segments() {
    let (mut node, first) = with_closed_segments();
    let left_behind = first.with_file_name("00000000000000000000.log.summary");
    std::fs::write(left_behind, b"").unwrap();
    reopen_early(&mut node);
    (0..3).map(ShardId).for_each(|shard| node.store().commit(shard, node.store().position(shard).seq));
    node.store().flush().unwrap();
    assert_eq!(std::fs::read_dir(first.parent().unwrap()).unwrap().count(), 1);
}
