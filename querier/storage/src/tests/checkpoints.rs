//! Tests of checkpoints. A restart must give the same state with a checkpoint as with a full WAL replay.

use std::path::Path;

use tricord_fragment::catalog::CatalogQuery;
use tricord_model::{Exemplar, FloatHistogram, MetricMetadata, SampleValue};

use super::crash::copy_dir;
use super::deletes::metric_deletion;
use super::replicas::replicate;
use super::spilling::{self, SAMPLES_TO_SPILL};
use super::*;

const SHARD: ShardId = ShardId(0);

fn node_in_epoch(epoch: u64, configure: impl FnOnce(&mut StoreConfig)) -> TestNode {
    let node = TestNode::with_config(configure);
    (0..3).for_each(|shard| node.store().store_epoch(ShardId(shard), Epoch(epoch)).unwrap());
    node
}

fn new_node() -> TestNode {
    node_in_epoch(1, |_| {})
}

/// Returns the last entry that the checkpoint of [`SHARD`] covers.
fn checkpoint_seq(node: &TestNode) -> Option<Seq> {
    node.store().core.handle(SHARD).unwrap().state.read().checkpoint.through
}

/// Returns the samples, exemplars, metadata, catalog records and spans of a tenant as text.
fn tenant_contents(node: &TestNode, tenant: &Tenant) -> String {
    let reader = node.store().reader(&[SHARD], tenant, i64::MIN);
    let found = reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX).unwrap();
    let samples: BTreeMap<Labels, Vec<Sample>> =
        found.into_iter().map(|(labels, points)| (labels, points.iter().collect())).collect();
    let exemplars: BTreeMap<_, _> =
        reader.exemplars(&[], i64::MIN, i64::MAX, 0).unwrap().into_iter().collect();
    let metadata = reader.metadata("", 0).unwrap();
    let (query, mut catalog) =
        (CatalogQuery { start_ms: T0 - 9 * WINDOW_MS, end_ms: NOW_MS }, BTreeMap::new());
    for record in reader.catalog_records(query, usize::MAX).unwrap().unwrap() {
        catalog.insert((record.signal, record.labels), record.times.finish(query));
    }
    let mut span_starts = Vec::new();
    let visit = &mut |span: &SpanRecord| {
        span_starts.push(span.start_ns);
        ControlFlow::Continue(())
    };
    reader.scan_spans(0, u64::MAX, visit).unwrap();
    span_starts.sort_unstable();
    format!("{samples:?}\n{exemplars:?}\n{metadata:?}\n{catalog:?}\n{span_starts:?}")
}

fn other_tenant() -> Tenant {
    Tenant::new("other").unwrap()
}

fn contents(node: &TestNode) -> [String; 2] {
    [Tenant::default(), other_tenant()].map(|tenant| tenant_contents(node, &tenant))
}

/// Restarts a node and compares it with its state before the restart and with a full replay of its WAL.
/// `expected_seq` is the position of the checkpoint that the restart must use.
#[track_caller]
fn restart_and_check(node: &mut TestNode, expected_seq: Option<Seq>) {
    let before = contents(node);
    node.store = None;
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { dir: dir.path().join("store"), ..node.config.clone() };
    copy_dir(&node.config.dir, &config.dir);
    let _ = std::fs::remove_dir_all(config.dir.join("head"));
    let mut replayed = TestNode { dir, config, files: Arc::clone(&node.files), store: None };
    replayed.open().unwrap();
    node.open().unwrap();
    assert_eq!((checkpoint_seq(node), checkpoint_seq(&replayed)), (expected_seq, None));
    assert_eq!(contents(node), before);
    assert_eq!(contents(&replayed), before);
    let state = |node: &TestNode| (node.store().series_count(SHARD), node.store().has_client_data(SHARD));
    assert_eq!(state(node), state(&replayed));
    replayed.store = None;
    node.store().commit(SHARD, node.store().position(SHARD).seq);
}

/// Writes a checkpoint and returns its position.
fn write_checkpoint(node: &TestNode) -> Option<Seq> {
    node.checkpoint();
    Some(node.store().position(SHARD).seq)
}

/// Returns one sample for each of ten series.
fn scrape(t_ms: i64) -> Batch {
    batch((0..10).map(|n| series("a", n, &[(t_ms, (t_ms - T0) as f64 / 8.0 + f64::from(n))])).collect())
}

/// Writes every kind of data at `t_ms`, in separate entries.
fn write_all_kinds(node: &TestNode, round: u32, t_ms: i64) {
    let write_series = |series| node.write(0, batch(vec![series]));
    let with_sample = |name, sample| SeriesBatch { samples: vec![sample], ..series(name, 0, &[]) };
    node.write_as(&other_tenant(), 0, scrape(t_ms));
    (0..5).for_each(|offset_ms| _ = node.write(0, scrape(t_ms + offset_ms)));
    write_series(series("new", round, &[(t_ms, 1.0)]));
    write_series(series("unsorted", 0, &[(T0 - 1 - i64::from(round), 1.0), (T0 - 1, 2.0)]));
    let count = f64::from(round + 1);
    let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
    let value = SampleValue::Histogram(Arc::new(histogram));
    write_series(with_sample("histogram", Sample { t_ms, start_ms: T0 - WINDOW_MS, value }));
    let increment = Sample { start_ms: t_ms - 10, ..Sample::float(t_ms, 1.0) };
    write_series(SeriesBatch { delta: true, ..with_sample("delta", increment) });
    let exemplar = Exemplar { labels: Labels::from_pairs([("trace_id", "x")]), t_ms, value: count };
    write_series(SeriesBatch { exemplars: vec![exemplar], ..series("exemplar", 0, &[(t_ms, 1.0)]) });
    let metadata = MetricMetadata { help: round.to_string(), ..MetricMetadata::default() };
    node.write(0, Batch { metadata: vec![(format!("family_{round}"), metadata)], ..scrape(t_ms + 5) });
    node.write(0, Batch { spans: vec![span(round as u8, 1, t_ms)], ..scrape(t_ms + 6) });
}

#[test]
fn restart_from_checkpoint_matches_full_replay() {
    let mut node = new_node();
    // The rounds cross into the next window, which packs the previous one.
    let time_ms = |round: u32| T0 - 4_000 + i64::from(round) * 1_000;
    for round in [0, 2, 4, 6] {
        write_all_kinds(&node, round, time_ms(round));
        // This delete also covers the time of a sample that arrives after it.
        node.delete(0, &metric_deletion("a", time_ms(round) + 3, time_ms(round) + 9));
        node.write(0, scrape(time_ms(round) + 8));
        let seq = write_checkpoint(&node);
        write_all_kinds(&node, round + 1, time_ms(round + 1));
        node.delete(0, &metric_deletion("new", time_ms(round), time_ms(round)));
        restart_and_check(&mut node, seq);
    }
    let totals = floats(&node.all_samples()[&labels("delta", 0)]);
    assert_eq!(totals.last(), Some(&(time_ms(7), 8.0)));
    let samples = node.all_samples();
    node.store().flush().unwrap();
    assert_eq!((node.head_files(0).len(), node.all_samples()), (0, samples));
    restart_and_check(&mut node, None);
}

#[test]
fn checkpoint_stays_usable_if_one_of_its_windows_is_flushed() {
    // If the window with the first entries is flushed, the base also advances.
    for flushed_ms in [T0 - WINDOW_MS, T0] {
        let mut node = new_node();
        for t_ms in [T0 - 2, T0 - 1, T0, T0 + 1] {
            node.write(0, scrape(t_ms));
        }
        let seq = write_checkpoint(&node);
        node.write(0, scrape(T0 + 2));
        node.store().flusher.flush(&|_, window_ms| window_ms == flushed_ms).unwrap();
        node.write(0, scrape(flushed_ms + 9));
        restart_and_check(&mut node, seq);
        let seq = write_checkpoint(&node);
        restart_and_check(&mut node, seq);
        assert_eq!(node.store().flush().unwrap().samples, if flushed_ms == T0 { 30 } else { 40 });
    }
}

#[test]
fn no_checkpoint_is_written_while_metrics_are_sealed() {
    let mut node = new_node();
    node.append(0, scrape(T0), NOW_MS);
    // The entry is not committed, so its memtable stays sealed.
    node.store().flush().unwrap();
    node.append(0, scrape(T0 + 1), NOW_MS);
    node.checkpoint();
    restart_and_check(&mut node, None);
}

#[test]
fn evicted_series_stays_readable_until_it_is_flushed() {
    let (primary, mut follower, later_ms) = (new_node(), new_node(), T0 + 5 * WINDOW_MS);
    primary.write(0, scrape(T0));
    replicate(&primary, &follower, 0);
    primary.store().flush().unwrap();
    primary.store().maintain(later_ms).unwrap();
    primary.append(0, batch(vec![series("b", 0, &[(T0, 1.0)])]), later_ms);
    assert_eq!(primary.store().series_count(SHARD), 1);
    replicate(&primary, &follower, 0);
    let seq = write_checkpoint(&follower);
    restart_and_check(&mut follower, seq);
    assert_eq!(follower.store().series_count(SHARD), 11);
    follower.store().flush().unwrap();
    assert_eq!((follower.store().series_count(SHARD), follower.all_samples()), (1, primary.all_samples()));
}

#[test]
fn truncation_discards_only_a_checkpoint_with_truncated_entries() {
    for (truncate_after, expected_seq) in [(1, None), (2, Some(Seq(2)))] {
        let mut node = new_node();
        node.write(0, scrape(T0));
        node.append(0, scrape(T0 + 1), NOW_MS);
        node.checkpoint();
        node.append(0, scrape(T0 + 2), NOW_MS);
        node.store().truncate(SHARD, Seq(truncate_after)).unwrap();
        assert_eq!(checkpoint_seq(&node), expected_seq);
        assert_eq!(node.sample_count(&Tenant::default()) as u64, truncate_after * 10);
        node.write(0, scrape(T0 + 3));
        restart_and_check(&mut node, expected_seq);
    }
}

#[test]
fn truncating_a_delete_after_a_restart_restores_its_samples() {
    let mut node = new_node();
    node.write(0, scrape(T0 - 1));
    node.write(0, scrape(T0));
    // The delete empties the memtable of the first entry.
    node.append_delete(0, &metric_deletion("a", T0 - 1, T0 - 1)).unwrap();
    node.checkpoint();
    node.reopen();
    node.store().commit(SHARD, Seq(2));
    // This advances the base past the entries that no memtable needs.
    node.store().flusher.flush(&|_, _| false).unwrap();
    node.store().truncate(SHARD, Seq(2)).unwrap();
    assert_eq!(node.sample_count(&Tenant::default()), 20);
}

#[test]
fn checkpoint_that_is_not_in_the_wal_is_removed() {
    // The first checkpoint is ahead of the WAL, as after a power loss. The second is from another epoch.
    for (epoch, entries) in [(1, 3), (2, 2)] {
        let (mut node, other) = (new_node(), node_in_epoch(epoch, |_| {}));
        (0..2).for_each(|offset_ms| _ = node.write(0, scrape(T0 + offset_ms)));
        (0..entries).for_each(|offset_ms| _ = other.write(0, scrape(T0 + 100 + offset_ms)));
        other.checkpoint();
        copy_dir(&other.config.dir.join("head"), &node.config.dir.join("head"));
        restart_and_check(&mut node, None);
        assert_eq!(node.head_files(0).len(), 0);
    }
}

#[test]
fn checkpoint_does_not_cover_entries_appended_before_the_replay() {
    let (primary, mut follower) = (new_node(), new_node());
    primary.write(0, scrape(T0));
    replicate(&primary, &follower, 0);
    primary.write(0, scrape(T0 + 1));
    primary.checkpoint();
    // The follower's checkpoint is ahead of its WAL, and the follower receives the missing entry again.
    follower.store = None;
    copy_dir(&primary.config.dir.join("head"), &follower.config.dir.join("head"));
    follower.store = Some(Store::open_with_deferred_replay(follower.config.clone()).unwrap());
    replicate(&primary, &follower, 0);
    assert_eq!((checkpoint_seq(&follower), follower.store().stats().samples), (None, 20));
}

#[test]
fn installing_or_dropping_a_shard_removes_its_checkpoint() {
    let (source, mut node) = (new_node(), new_node());
    source.write(0, scrape(T0));
    node.write(0, scrape(T0 + 1));
    node.checkpoint();
    // The snapshot ends at the same position as the checkpoint.
    let (position, mut chunks) = source.store().snapshot(SHARD).unwrap();
    node.store().install(SHARD, position, &mut chunks).unwrap();
    restart_and_check(&mut node, None);
    assert_eq!(node.all_samples(), source.all_samples());
    node.checkpoint();
    node.store().drop_shard(SHARD).unwrap();
    assert_eq!(node.head_files(0).len(), 0);
}

#[test]
fn scratch_file_is_kept_until_its_checkpoint_is_replaced() {
    let mut node = new_node();
    let write_and_spill = |node: &TestNode, round: i64| {
        spilling::write(node, T0 + round * SAMPLES_TO_SPILL..T0 + (round + 1) * SAMPLES_TO_SPILL);
        node.store().maintain(NOW_MS).unwrap();
    };
    write_and_spill(&node, 0);
    let seq = write_checkpoint(&node);
    write_and_spill(&node, 1);
    assert_eq!(node.head_files(0).len(), 3);
    std::fs::write(node.head_files(0)[0].with_file_name("scratch-orphan"), b"left by a crash").unwrap();
    node.reopen();
    assert_eq!((checkpoint_seq(&node), node.head_files(0).len()), (seq, 3));
    let seq = write_checkpoint(&node);
    assert_eq!(node.head_files(0).len(), 2);
    node.reopen();
    assert_eq!(checkpoint_seq(&node), seq);
    spilling::check(&node, T0..T0 + 2 * SAMPLES_TO_SPILL);
}

#[test]
fn writing_a_checkpoint_keeps_the_file_of_a_concurrent_spill() {
    let mut node = new_node();
    spilling::write(&node, T0..T0 + SAMPLES_TO_SPILL);
    {
        let core = &node.store().core;
        let handle = core.handle(SHARD).unwrap();
        let pending =
            crate::store_core::checkpoint::PendingCheckpoint::encode(core, &handle).unwrap().unwrap();
        core.spill(&handle).unwrap();
        pending.write(core).unwrap();
    }
    assert_eq!(node.head_files(0).len(), 2);
    let seq = write_checkpoint(&node);
    node.reopen();
    assert_eq!(checkpoint_seq(&node), seq);
}

#[test]
fn corrupt_checkpoint_or_scratch_file_causes_full_replay() {
    let flip_bit = |path: &Path| {
        let mut bytes = std::fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(path, bytes).unwrap();
    };
    let truncate = |path: &Path| std::fs::write(path, b"").unwrap();
    let remove = |path: &Path| std::fs::remove_file(path).unwrap();
    let corruptions: [&dyn Fn(&Path); 3] = [&flip_bit, &truncate, &remove];
    let mut node = new_node();
    spilling::write(&node, T0..T0 + SAMPLES_TO_SPILL);
    node.store().maintain(NOW_MS).unwrap();
    for corrupt in corruptions {
        for file in 0..2 {
            node.checkpoint();
            node.store = None;
            corrupt(&node.head_files(0)[file]);
            node.open().unwrap();
            assert_eq!((checkpoint_seq(&node), node.head_files(0).len()), (None, 1));
            assert_eq!(node.store().stats().corruptions_detected, 0);
            spilling::check(&node, T0..T0 + SAMPLES_TO_SPILL);
        }
    }
}

#[test]
fn replay_does_not_read_entries_that_have_only_checkpointed_samples() {
    let mut node = node_in_epoch(1, |config| config.segment_bytes = 2048);
    (0..50).for_each(|offset_ms| _ = node.write(0, scrape(T0 + offset_ms)));
    node.checkpoint();
    node.store = None;
    let first_segment = wal::segment::path(&wal::directory(&node.config.dir), 1);
    let mut bytes = std::fs::read(&first_segment).unwrap();
    let records = wal::segment::records(&bytes).map(|record| record.unwrap().0);
    let entries: Vec<_> = records.filter(|record| record.kind == wal::RecordKind::Entry).collect();
    // Replay reads ahead, so corrupt an entry that does not directly follow the required first entry.
    bytes[entries[6].offset as usize + entries[6].len as usize - 1] ^= 1;
    std::fs::write(&first_segment, bytes).unwrap();
    node.store = Some(Store::open_with_deferred_replay(node.config.clone()).unwrap());
    assert_eq!((node.sample_count(&Tenant::default()), node.store().stats().samples), (500, 500));
}

#[test]
fn maintenance_checkpoints_only_shards_with_many_new_samples() {
    let node = node_in_epoch(1, |config| config.max_replay_samples = 1_000);
    let write = |shard, series_count: u32, times: std::ops::Range<i64>| {
        let samples: Vec<_> = times.map(|offset_ms| (T0 + offset_ms, 1.0)).collect();
        node.write(shard, batch((0..series_count).map(|n| series("a", n, &samples)).collect()));
    };
    let maintain = || {
        node.store().maintain(NOW_MS).unwrap();
        [0, 1, 2].map(|shard| node.head_files(shard).len())
    };
    write(0, 10, 0..80);
    write(1, 10, 0..10);
    assert_eq!(maintain(), [0; 3], "the node is within its limit");
    write(0, 10, 80..100);
    write(2, 2_000, 0..1);
    assert_eq!(maintain(), [1, 0, 0], "shard 1 is small, and shard 2 has too few samples per series");
    write(0, 10, 100..110);
    maintain();
    assert_eq!(checkpoint_seq(&node), Some(Seq(2)), "few samples are new");
}
