//! Tests of missing data. Data that is removed during a read is not corruption, but a lost file affects every
//! shard with data in it.

use std::sync::atomic::AtomicU64;

use tricord_wire::ErrorKind;

use super::*;
use crate::window::cache::ReadCache;
use crate::window::disk::GenerationReader;
use crate::window::keys::Generation;

/// The start of a window that ended long before the current one.
const OLD: i64 = T0 - 20 * WINDOW;

#[test]
fn what_is_removed_under_a_reader_is_no_damage() {
    let node = Node::with(|config| config.retention = Retention::keeping(Some(2 * WINDOW)));
    for shard in 0..2 {
        node.write(shard, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    }
    node.store().flush().unwrap();
    let core = &node.store().core;
    let (cache, bytes, tenant) = (ReadCache::new(0, 0), AtomicU64::new(0), Tenant::default());
    let disk = |shard: u32| {
        let handle = core.find(ShardId(shard)).unwrap();
        let listed = handle.state.read().manifest[&T0][0];
        GenerationReader::new(core.read_context(), &cache, (T0, listed), ShardId(shard), &tenant, &bytes)
    };
    let (dropped, past) = (disk(0), disk(1));
    assert!(dropped.value_block(0).is_ok() && past.value_block(0).is_ok());
    node.store().drop_shard(ShardId(0)).unwrap();
    node.store().maintain(T0 + 100 * WINDOW).unwrap();
    for disk in [dropped, past] {
        let error = disk.value_block(0).err().expect("it is gone");
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
    assert_eq!(node.store().stats().damage_found, 0);
    assert!(node.store().damage(ShardId(1)).is_none());
}

#[test]
fn a_block_that_is_missing_of_what_counts_is_damage() {
    let node = Node::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    node.store().flush().unwrap();
    let core = &node.store().core;
    let (cache, bytes, tenant) = (ReadCache::new(0, 0), AtomicU64::new(0), Tenant::default());
    let listed = core.find(ShardId(0)).unwrap().state.read().manifest[&T0][0];
    // The generation is still the same if deletes were marked as applied to it after the read began.
    let older = crate::shard::ManifestEntry { deleted: Seq(0), ..listed };
    let disk = GenerationReader::new(core.read_context(), &cache, (T0, older), ShardId(0), &tenant, &bytes);
    assert!(disk.value_block(7).err().is_some_and(|error| error.is_damage()));
    assert!(node.store().damage(ShardId(0)).is_some());
}

#[test]
fn a_shared_file_that_is_given_up_fences_its_other_shards() {
    let (mut node, source) = (Node::new(), Node::new());
    for node in [&node, &source] {
        for shard in 0..3 {
            // Shard 2 has no data in the first window.
            let at = OLD + i64::from(shard / 2) * WINDOW;
            node.write(shard, batch(vec![series("a", shard, &[(at, 1.0)])]));
        }
        node.store().flush().unwrap();
    }
    let first = |(_, key): &(_, Vec<u8>)| keys::parse_generation(key).unwrap().window_ms == OLD;
    let file = node.store().core.rocks.first_keys(keys::INDEX).unwrap().into_iter().find(first).unwrap().0;
    node.store = None;
    std::fs::remove_file(file).unwrap();
    node.open().unwrap();
    let read = |node: &Node, shard| {
        let reader = node.store().reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
        reader.select(&[], i64::MIN, i64::MAX - 1, 9)
    };
    (0..2).for_each(|shard| assert!(read(&node, shard).unwrap_err().is_damage()));
    let (position, mut chunks) = source.store().snapshot(ShardId(0)).unwrap();
    node.store().install(ShardId(0), position, &mut chunks).unwrap();
    for _ in 0..2 {
        assert_eq!(read(&node, 0).unwrap().len(), 1);
        assert!(read(&node, 1).unwrap_err().is_damage(), "not less data");
        assert!(node.store().damage(ShardId(1)).is_some() && node.store().snapshot(ShardId(1)).is_err());
        assert_eq!(read(&node, 2).unwrap().len(), 1);
        assert!(node.store().damage(ShardId(2)).is_none());
        node.reopen();
    }
    let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
    node.store().install(ShardId(1), position, &mut chunks).unwrap();
    assert_eq!(node.all(), source.all());
}

#[test]
fn a_window_without_its_index_is_fenced() {
    let mut node = Node::new();
    node.write(0, batch(vec![series("a", 1, &[(OLD, 1.0), (OLD + WINDOW, 2.0)])]));
    node.store().flush().unwrap();
    let prefix = keys::window(0, OLD);
    node.store().core.rocks.delete_range(keys::INDEX, &prefix, &keys::window(0, OLD + 1)).unwrap();
    for _ in 0..2 {
        node.reopen();
        let reader = node.reader();
        assert!(reader.select(&[], OLD - 1, OLD, 9).unwrap_err().is_damage(), "not less data");
        assert_eq!(reader.select(&[], OLD + WINDOW - 1, OLD + WINDOW, 9).unwrap().len(), 1);
    }
}

/// Writes the range deletions that versions until December 2026 left in RocksDB's memtables after a
/// compaction. Flushes them to SST files, closes the store and removes those files.
fn lose_removals(node: &mut Node, windows: impl Iterator<Item = i64>) {
    let rocks = &node.store().core.rocks;
    let names = || rocks.file_names().unwrap();
    let (before, mut removals) = (names(), rocks.batch());
    for window in windows {
        let of = Generation { class: 0, window_ms: merges::DAY + window * WINDOW, number: 1 };
        for family in [keys::DATA, keys::INDEX] {
            removals.delete_range(family, &keys::generation(of), &keys::after(&keys::generation(of)));
        }
    }
    rocks.write(removals, true).unwrap();
    [keys::DATA, keys::INDEX].iter().for_each(|family| rocks.flush(family).unwrap());
    let written: Vec<_> = names().difference(&before).map(|name| rocks.path().join(name)).collect();
    assert_eq!(written.len(), 2);
    node.store = None;
    written.iter().for_each(|path| std::fs::remove_file(path).unwrap());
}

#[test]
fn a_file_that_only_removes_takes_nothing_along() {
    let mut node = Node::new();
    merges::fill(&node, 0..12);
    assert_eq!(node.store().merge(merges::LATER, false, &|_| true).unwrap().windows, 1);
    merges::fill(&node, 12..14);
    let expected = (node.all(), node.spans());
    // The key range of the lost files covers both the compacted window and the two windows after it.
    lose_removals(&mut node, (0..12).chain([20]));
    for _ in 0..2 {
        node.open().unwrap();
        assert!((0..2).all(|shard| node.store().damage(ShardId(shard)).is_none()));
        assert_eq!((node.all(), node.spans()), expected);
        node.store = None;
    }
}
