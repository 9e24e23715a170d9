//! Tests of when state rows are written, and of unreadable rows. The affected shards are fenced until they
//! are resynced, and the other shards keep their rows.

use std::path::{Path, PathBuf};

use super::crash::copy_dir;
use super::*;
use crate::recovery::check::check;

/// Returns a node with flushed data in three shards and some unflushed data. The state rows of shard 0 span
/// many blocks.
fn node() -> TestNode {
    let node = TestNode::new();
    for shard in 0..3 {
        node.store().store_epoch(ShardId(shard), Epoch(4)).unwrap();
        let count = if shard == 0 { 2000 } else { 3 };
        node.write(shard, batch((0..count).map(|n| series("a", n, &[(T0, f64::from(n))])).collect()));
    }
    node.store().flush().unwrap();
    node.write(1, batch(vec![series("late", 1, &[(T0 + WINDOW_MS, 1.0)])]));
    node.store().core.rocks.flush(keys::STATE).unwrap();
    node
}

/// Returns the SST files of the `state` column family.
fn state_files(node: &TestNode) -> Vec<PathBuf> {
    let files = node.store().core.rocks.file_paths(keys::STATE).unwrap();
    assert!(!files.is_empty());
    files.into_iter().map(|(path, _)| path).collect()
}

/// Flips bits in the first block of a file, or in the entire file.
fn flip_bits(path: &Path, entire_file: bool) {
    let mut bytes = std::fs::read(path).unwrap();
    let end = if entire_file { bytes.len() } else { 20 };
    bytes[..end].iter_mut().step_by(10).for_each(|byte| *byte ^= 4);
    std::fs::write(path, bytes).unwrap();
}

fn remove(path: &Path) {
    std::fs::remove_file(path).unwrap();
}

fn fenced_shards(node: &TestNode) -> Vec<u32> {
    (0..3).filter(|shard| node.store().corruption(ShardId(*shard)).is_some()).collect()
}

/// Returns the shards whose state rows the offline check reports as corrupt.
fn shards_reported_by_check(node: &TestNode) -> Vec<u32> {
    let found = check(&node.config.dir, &|_| {}).unwrap().findings;
    let mut shards: Vec<u32> = found.iter().filter_map(|finding| finding.shard).collect();
    let is_about_state_rows =
        |finding: &crate::recovery::check::CheckFinding| finding.what.starts_with("state rows of shard");
    assert!(found.iter().all(|finding| finding.shard.is_none() || is_about_state_rows(finding)), "{found:?}");
    shards.sort_unstable();
    shards
}

fn resync(node: &TestNode, source: &TestNode, shard: u32) {
    let (position, mut chunks) = source.store().snapshot(ShardId(shard)).unwrap();
    node.store().install(ShardId(shard), position, &mut chunks).unwrap();
}

fn count_series(node: &TestNode, shard: u32) -> Result<usize, Error> {
    let reader = node.store().reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
    Ok(reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX)?.len())
}

#[test]
fn corrupt_block_fences_only_its_shard_until_resync() {
    let (mut node, source) = (node(), node());
    let paths = state_files(&node);
    node.store = None;
    paths.iter().for_each(|path| flip_bits(path, false));
    assert_eq!(shards_reported_by_check(&node), [0]);
    node.open().unwrap();
    assert_eq!(fenced_shards(&node), [0]);
    // Data that other shards receive in the meantime must also survive.
    for node in [&node, &source] {
        node.write(2, batch(vec![series("new", 1, &[(T0 + 1, 7.0)])]));
        node.store().flush().unwrap();
    }
    resync(&node, &source, 0);
    for _ in 0..2 {
        assert!(fenced_shards(&node).is_empty());
        assert_eq!(node.all_samples(), source.all_samples());
        assert_eq!(node.store().stored_epoch(ShardId(2)), Epoch(4));
        assert!(node.store().snapshot(ShardId(2)).is_ok());
        node.store = None;
        assert!(shards_reported_by_check(&node).is_empty());
        node.open().unwrap();
        assert_eq!(node.store().stats().corruptions_detected, 0);
        node.write(0, batch(vec![series("more", 1, &[(T0 + 2, 7.0)])]));
        source.write(0, batch(vec![series("more", 1, &[(T0 + 2, 7.0)])]));
    }
}

#[test]
fn shards_with_lost_rows_stay_fenced_until_each_is_resynced() {
    for corrupt in [remove, |path: &Path| flip_bits(path, true)] {
        let (mut node, source) = (node(), node());
        let paths = state_files(&node);
        node.store = None;
        paths.iter().for_each(|path| corrupt(path));
        node.open().unwrap();
        assert_eq!(fenced_shards(&node), [0, 1, 2]);
        let files_exist = paths.iter().any(|path| path.exists());
        for replaced in 0..3 {
            node.store().store_epoch(ShardId(2), Epoch(5 + u64::from(replaced))).unwrap();
            resync(&node, &source, replaced);
            for _ in 0..2 {
                let still_fenced: Vec<u32> = (replaced + 1..3).collect();
                assert_eq!(fenced_shards(&node), still_fenced);
                assert!(
                    still_fenced.iter().all(|shard| count_series(&node, *shard).is_err()),
                    "a fenced shard must return no data"
                );
                assert!(node.store().stored_epoch(ShardId(2)) >= Epoch(5 + u64::from(replaced)));
                node.store = None;
                assert_eq!(shards_reported_by_check(&node), still_fenced);
                node.open().unwrap();
            }
        }
        assert_eq!(node.all_samples(), source.all_samples());
        let lost = node.config.dir.join("lost");
        assert_eq!(lost.exists(), files_exist, "dropped files are preserved");
    }
}

#[test]
fn epoch_survives_loss_of_state_rows() {
    let node = TestNode::new();
    node.write(1, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    node.store().maintain(NOW_MS).unwrap();
    for epoch in 7..9 {
        node.store().store_epoch(ShardId(1), Epoch(epoch)).unwrap();
        node.store().core.rocks.flush(keys::STATE).unwrap();
        // Copy the directory as if the process had crashed at this point.
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig { dir: dir.path().join("store"), ..node.config.clone() };
        copy_dir(&node.config.dir, &config.dir);
        let rows = state_files(&node);
        rows.iter().for_each(|path| remove(&config.dir.join("rocks").join(path.file_name().unwrap())));
        let store = Store::open(config, &|_| {}).unwrap();
        assert!(store.corruption(ShardId(1)).is_some());
        assert_eq!(store.stored_epoch(ShardId(1)), Epoch(epoch));
    }
}

#[test]
fn install_requires_restart_if_rows_of_live_shards_are_corrupt() {
    let (mut node, source) = (node(), node());
    state_files(&node).iter().for_each(|path| flip_bits(path, true));
    assert!(node.store().snapshot(ShardId(0)).is_err());
    let before = node.all_samples();
    let (position, mut chunks) = source.store().snapshot(ShardId(0)).unwrap();
    let error = node.store().install(ShardId(0), position, &mut chunks).unwrap_err();
    assert!(error.is_corruption() && error.to_string().contains("restart this data node"), "{error}");
    node.store().maintain(NOW_MS).unwrap();
    assert_eq!((node.all_samples(), fenced_shards(&node)), (before, vec![]), "nothing has changed");
    assert!(node.store().stats().corruptions_detected > 0);
    node.reopen();
    assert_eq!(fenced_shards(&node), [0, 1, 2]);
    (0..3).for_each(|shard| resync(&node, &source, shard));
    node.reopen();
    assert_eq!(node.all_samples(), source.all_samples());
}

#[test]
fn open_fails_with_corrupt_rows_and_no_ledger() {
    for entire_file in [false, true] {
        let mut node = node();
        let paths = state_files(&node);
        node.store = None;
        paths.iter().for_each(|path| flip_bits(path, entire_file));
        std::fs::remove_file(node.config.dir.join("LEDGER")).unwrap();
        let error = node.open().unwrap_err();
        assert!(error.is_corruption(), "{error}");
        assert!(!check(&node.config.dir, &|_| {}).unwrap().findings.is_empty());
    }
}

/// Returns the IDs of the series in shard 0 that have a state row.
fn series_with_rows(node: &TestNode) -> Vec<u32> {
    let (from, mut ids) = (keys::row(ShardId(0), keys::StateRowKind::Series), Vec::new());
    let collect_id =
        &mut |key: &[u8], _: &[u8]| shard::state::parse_series_id(key).map(|id| ids.push(id)).map(|()| true);
    node.store().core.rocks.scan::<Error>(keys::STATE, &from, &keys::prefix_end(&from), collect_id).unwrap();
    ids
}

#[test]
fn series_rows_are_written_on_flush() {
    let mut node = TestNode::new();
    node.write(0, batch((0..3).map(|n| series("a", n, &[(T0, 1.0)])).collect()));
    node.store().maintain(NOW_MS).unwrap();
    assert_eq!(series_with_rows(&node), [0; 0], "the labels are only in the WAL");
    node.reopen();
    node.write(0, batch(vec![series("a", 1, &[(T0 + 1, 2.0)])]));
    node.store().flush().unwrap();
    assert_eq!(series_with_rows(&node).len(), 3);
    node.reopen();
    assert_eq!((node.store().series_count(ShardId(0)), node.sample_count(&Tenant::default())), (3, 4));
}

/// The primary flushes and evicts a series that a follower still has in memory. A delete then removes the
/// series from the follower's memory. The follower must still write its row, because the entry with its
/// labels is no longer replayed once the base has passed it.
#[test]
fn row_is_written_for_series_removed_from_memory_early() {
    let (primary, mut follower) = (TestNode::new(), TestNode::new());
    let (shard, next, later) = (ShardId(0), T0 + WINDOW_MS, T0 + 6 * WINDOW_MS);
    let replicate = || {
        let entries = primary.store().entries(shard, follower.store().position(shard).seq, usize::MAX);
        follower.store().append(entries.unwrap().unwrap()).blocking_recv().unwrap().unwrap();
        follower.store().commit(shard, follower.store().position(shard).seq);
    };
    for (name, t_ms) in [("gone", T0), ("stays", next), ("gone", next)] {
        primary.append(0, batch(vec![series(name, 1, &[(t_ms, 1.0)])]), next);
    }
    replicate();
    primary.store().commit(shard, Seq(3));
    primary.store().flush().unwrap();
    primary.store().maintain(later).unwrap();
    primary.append(0, batch(vec![series("new", 1, &[(later, 1.0)])]), later);
    let selectors = vec![vec![Matcher::equal("__name__", "gone")]];
    primary.delete(0, &DeletionSpec { selectors, start_ms: T0, end_ms: later, ..DeletionSpec::default() });
    replicate();
    assert_eq!((follower.store().series_count(shard), series_with_rows(&follower).len()), (2, 0));
    follower.store().flusher.flush(&|_, window_ms| window_ms == T0).unwrap();
    assert_eq!(follower.store().core.find(shard).unwrap().state.read().base.seq, Seq(1));
    follower.reopen();
    assert_eq!(follower.all_samples(), primary.all_samples());
}
