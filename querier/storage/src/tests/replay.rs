//! A store that is used before its shards are back in memory.

use super::*;

/// Three shards with a series on disk and in the log each, opened early. Also answers what they have.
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
    // Nor does a store lose anything that ends before it has read a shard.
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
