//! Tests of missing data. Data that is removed during a read is not corruption, but a lost file affects every
//! shard with data in it.

use std::sync::atomic::AtomicU64;

use tricord_wire::ErrorKind;

use super::*;
use crate::generation::{GenerationReader, ReadCache};
use crate::keys::GenerationId;

/// The start of a window that ended long before the current one.
const OLD_WINDOW_MS: i64 = T0 - 20 * WINDOW_MS;

#[test]
fn removal_during_read_is_not_corruption() {
    let node = TestNode::with_config(|config| {
        config.retention = RetentionPolicy::with_period_ms(Some(2 * WINDOW_MS))
    });
    for shard in 0..2 {
        node.write(shard, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    }
    node.store().flush().unwrap();
    let core = &node.store().core;
    let (cache, bytes, tenant) = (ReadCache::new(0, 0), AtomicU64::new(0), Tenant::default());
    let reader_for = |shard: u32| {
        let handle = core.find(ShardId(shard)).unwrap();
        let entry = handle.state.read().manifest[&T0][0];
        GenerationReader::new(core.read_context(), &cache, (T0, entry), ShardId(shard), &tenant, &bytes)
    };
    let (dropped, expired) = (reader_for(0), reader_for(1));
    assert!(dropped.value_block(0).is_ok() && expired.value_block(0).is_ok());
    node.store().drop_shard(ShardId(0)).unwrap();
    node.store().maintain(T0 + 100 * WINDOW_MS).unwrap();
    for reader in [dropped, expired] {
        let error = reader.value_block(0).err().expect("the block was removed");
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
    assert_eq!(node.store().stats().corruptions_detected, 0);
    assert!(node.store().corruption(ShardId(1)).is_none());
}

#[test]
fn missing_block_of_live_generation_is_corruption() {
    let node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    node.store().flush().unwrap();
    let core = &node.store().core;
    let (cache, bytes, tenant) = (ReadCache::new(0, 0), AtomicU64::new(0), Tenant::default());
    let entry = core.find(ShardId(0)).unwrap().state.read().manifest[&T0][0];
    // Simulate a read that began before deletes were marked as applied in the manifest entry. The outdated
    // entry must still identify the live generation.
    let older = crate::manifest::ManifestEntry { deletes_applied_through: Seq(0), ..entry };
    let reader = GenerationReader::new(core.read_context(), &cache, (T0, older), ShardId(0), &tenant, &bytes);
    assert!(reader.value_block(7).err().is_some_and(|error| error.is_corruption()));
    assert!(node.store().corruption(ShardId(0)).is_some());
}

#[test]
fn lost_shared_file_keeps_other_shards_fenced() {
    let (mut node, source) = (TestNode::new(), TestNode::new());
    for node in [&node, &source] {
        for shard in 0..3 {
            // Shard 2 has no data in the first window.
            let t_ms = OLD_WINDOW_MS + i64::from(shard / 2) * WINDOW_MS;
            node.write(shard, batch(vec![series("a", shard, &[(t_ms, 1.0)])]));
        }
        node.store().flush().unwrap();
    }
    let is_first_window =
        |(_, key): &(_, Vec<u8>)| keys::parse_generation(key).unwrap().window_ms == OLD_WINDOW_MS;
    let file =
        node.store().core.rocks.first_keys(keys::INDEX).unwrap().into_iter().find(is_first_window).unwrap().0;
    node.store = None;
    std::fs::remove_file(file).unwrap();
    node.open().unwrap();
    let read = |node: &TestNode, shard| {
        let reader = node.store().reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
        reader.select(&[], i64::MIN, i64::MAX - 1, 9)
    };
    (0..2).for_each(|shard| assert!(read(&node, shard).unwrap_err().is_corruption()));
    let (position, mut chunks) = source.store().snapshot(ShardId(0)).unwrap();
    node.store().install(ShardId(0), position, &mut chunks).unwrap();
    for _ in 0..2 {
        assert_eq!(read(&node, 0).unwrap().len(), 1);
        assert!(read(&node, 1).unwrap_err().is_corruption(), "must fail instead of returning partial data");
        assert!(node.store().corruption(ShardId(1)).is_some() && node.store().snapshot(ShardId(1)).is_err());
        assert_eq!(read(&node, 2).unwrap().len(), 1);
        assert!(node.store().corruption(ShardId(2)).is_none());
        node.reopen();
    }
    let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
    node.store().install(ShardId(1), position, &mut chunks).unwrap();
    assert_eq!(node.all_samples(), source.all_samples());
}

#[test]
fn window_without_index_is_fenced() {
    let mut node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS, 1.0), (OLD_WINDOW_MS + WINDOW_MS, 2.0)])]));
    node.store().flush().unwrap();
    let prefix = keys::window(0, OLD_WINDOW_MS);
    node.store().core.rocks.delete_range(keys::INDEX, &prefix, &keys::window(0, OLD_WINDOW_MS + 1)).unwrap();
    for _ in 0..2 {
        node.reopen();
        let reader = node.reader();
        assert!(
            reader.select(&[], OLD_WINDOW_MS - 1, OLD_WINDOW_MS, 9).unwrap_err().is_corruption(),
            "must fail instead of returning partial data"
        );
        assert_eq!(
            reader.select(&[], OLD_WINDOW_MS + WINDOW_MS - 1, OLD_WINDOW_MS + WINDOW_MS, 9).unwrap().len(),
            1
        );
    }
}

/// Writes the range deletions that versions until December 2026 left in RocksDB's memtables after a
/// compaction. Flushes them to SST files, closes the store and removes those files.
fn lose_range_deletion_files(node: &mut TestNode, windows: impl Iterator<Item = i64>) {
    let rocks = &node.store().core.rocks;
    let names = || rocks.file_names().unwrap();
    let (before, mut deletions) = (names(), rocks.batch());
    for window in windows {
        let generation =
            GenerationId { class: 0, window_ms: compaction::DAY_START_MS + window * WINDOW_MS, number: 1 };
        for family in [keys::DATA, keys::INDEX] {
            deletions.delete_range(
                family,
                &keys::generation(generation),
                &keys::prefix_end(&keys::generation(generation)),
            );
        }
    }
    rocks.write(deletions, true).unwrap();
    [keys::DATA, keys::INDEX].iter().for_each(|family| rocks.flush(family).unwrap());
    let new_files: Vec<_> = names().difference(&before).map(|name| rocks.path().join(name)).collect();
    assert_eq!(new_files.len(), 2);
    node.store = None;
    new_files.iter().for_each(|path| std::fs::remove_file(path).unwrap());
}

#[test]
fn losing_file_with_only_range_deletions_is_harmless() {
    let mut node = TestNode::new();
    compaction::fill(&node, 0..12);
    assert_eq!(node.store().compact(compaction::LATER_MS, false, &|_| true).unwrap().windows, 1);
    compaction::fill(&node, 12..14);
    let expected = (node.all_samples(), node.spans());
    // The key range of the lost files covers both the compacted window and the two windows after it.
    lose_range_deletion_files(&mut node, (0..12).chain([20]));
    for _ in 0..2 {
        node.open().unwrap();
        assert!((0..2).all(|shard| node.store().corruption(ShardId(shard)).is_none()));
        assert_eq!((node.all_samples(), node.spans()), expected);
        node.store = None;
    }
}
