//! Tests of compaction. Query results must not change, and replaced generations must be removed, despite
//! concurrent reads, late data and crashes.

use tricord_model::Exemplar;

use super::*;

/// A time long after the end of all windows in the tests.
pub(super) const LATER_MS: i64 = T0 + 400 * WINDOW_MS;
/// The start of a day, to which compacted windows are aligned.
pub(super) const DAY_START_MS: i64 = T0.div_euclid(48 * WINDOW_MS) * 48 * WINDOW_MS;

fn no_throttle(_: u64) -> bool {
    true
}

fn compact(node: &TestNode, now_ms: i64) -> CompactionReport {
    node.store().compact(now_ms, false, &no_throttle).unwrap()
}

/// Writes five series with one sample per minute, and flushes after each window.
pub(super) fn fill(node: &TestNode, windows: std::ops::Range<i64>) {
    for window in windows {
        let start_ms = DAY_START_MS + window * WINDOW_MS;
        let list = (0..5).map(|i| {
            let samples: Vec<(i64, f64)> =
                (0..30).map(|n| (start_ms + n * 60_000, (window * 30 + n) as f64 + f64::from(i))).collect();
            series("a", i, &samples)
        });
        let mut list: Vec<SeriesBatch> = list.collect();
        list[0].exemplars =
            vec![Exemplar { labels: Labels::from_pairs([("trace_id", "x")]), t_ms: start_ms, value: 1.0 }];
        // Add a series that exists only in this window, and a trace that spans all windows.
        list.push(series("short", window as u32, &[(start_ms + 1, 1.0)]));
        let spans = vec![span(window as u8, 1, start_ms), span(200, window as u8, start_ms)];
        node.write(window as u32 % 2, Batch { series: list, spans, ..Batch::default() });
        node.store().flush().unwrap();
    }
}

/// Returns the results of several kinds of queries, for comparison.
fn query_results(node: &TestNode) -> impl PartialEq + std::fmt::Debug + use<> {
    let reader = node.reader();
    let exemplars = reader.exemplars(&[], DAY_START_MS, LATER_MS, 0).unwrap();
    let trace = reader.trace(&TraceId([200; 16]), 0, u64::MAX).unwrap();
    let values = reader.label_values("instance", &[], (i64::MIN, i64::MAX), 0, None).unwrap();
    let selected = reader.select(
        &[Matcher::equal("instance", "3")],
        DAY_START_MS + WINDOW_MS / 2,
        DAY_START_MS + 3 * WINDOW_MS,
        1000,
    );
    let selected: Vec<_> =
        selected.unwrap().into_iter().map(|(labels, points)| (labels, points.t_ms)).collect();
    (node.all_samples(), node.spans(), exemplars, trace, values, selected)
}

/// Returns the first window (counted from `DAY_START_MS`), window count and number of each generation.
fn generations(node: &TestNode) -> Vec<(i64, u16, u32)> {
    let handles = node.store().core.handles();
    let manifest = handles.iter().flat_map(|handle| handle.state.read().manifest.clone()).collect::<Vec<_>>();
    let describe = |(start, manifest): (i64, Vec<crate::manifest::ManifestEntry>)| {
        manifest
            .into_iter()
            .map(move |entry| ((start - DAY_START_MS) / WINDOW_MS, entry.window_count, entry.number))
            .collect::<Vec<_>>()
    };
    let mut all: Vec<_> = manifest.into_iter().flat_map(describe).collect();
    all.sort_unstable();
    all.dedup();
    all
}

fn sst_file_count(node: &TestNode) -> usize {
    let rocks = &node.store().core.rocks;
    rocks.file_stats(keys::INDEX).unwrap().len() + rocks.file_stats(keys::DATA).unwrap().len()
}

#[test]
fn compaction_preserves_query_results() {
    let mut node = TestNode::new();
    fill(&node, 0..14);
    let expected = query_results(&node);
    assert_eq!(
        compact(&node, DAY_START_MS + 13 * WINDOW_MS),
        CompactionReport::default(),
        "the windows ended too recently"
    );
    let report = compact(&node, DAY_START_MS + 14 * WINDOW_MS);
    assert_eq!((report.windows, generations(&node)), (1, vec![(0, 12, 2), (12, 1, 1), (13, 1, 1)]));
    assert_eq!(query_results(&node), expected);
    assert_eq!(sst_file_count(&node), 2 * 2 + 3, "replaced files are removed");
    node.reopen();
    assert_eq!(query_results(&node), expected);
    assert_eq!(
        compact(&node, DAY_START_MS + 14 * WINDOW_MS),
        CompactionReport::default(),
        "a second compaction does nothing"
    );
    // The one-day window includes the window that was compacted earlier.
    assert_eq!(compact(&node, LATER_MS).windows, 1);
    assert_eq!(generations(&node), [(0, 48, 3)]);
    assert_eq!(query_results(&node), expected);
    node.reopen();
    assert_eq!(query_results(&node), expected);
    let stats = node.store().stats();
    assert_eq!((stats.pending_compactions, stats.duplicate_samples), (0, 0));
}

#[test]
fn late_data_is_compacted_after_existing_data() {
    let mut node = TestNode::new();
    fill(&node, 0..12);
    compact(&node, LATER_MS);
    // Late values for existing timestamps are ignored, and those for new timestamps are kept.
    let t_ms = DAY_START_MS + 4 * WINDOW_MS;
    for round in 0..8 {
        let late_ms = t_ms + 7 + round;
        node.write(
            0,
            batch(vec![
                series("a", 1, &[(t_ms, -1.0), (late_ms, -2.0)]),
                series("late", 1, &[(late_ms, 1.0)]),
            ]),
        );
        node.store().flush().unwrap();
        assert_eq!(compact(&node, LATER_MS).windows, u64::from(round == 7), "round {round}");
    }
    let check = |node: &TestNode| {
        let all = node.all_samples();
        let a = floats(&all[&labels("a", 1)]);
        assert!(
            a.contains(&(t_ms, 121.0)) && a.contains(&(t_ms + 7, -2.0)) && a.contains(&(t_ms + 14, -2.0))
        );
        assert_eq!((a.len(), all[&labels("late", 1)].len()), (12 * 30 + 8, 8));
        assert_eq!(generations(node), [(0, 48, 2), (0, 48, 3)], "the other shard had no late data");
    };
    check(&node);
    assert_eq!(node.store().stats().duplicate_samples, 8);
    node.reopen();
    check(&node);
}

#[test]
fn open_reader_keeps_replaced_generations() {
    let node = TestNode::new();
    fill(&node, 0..12);
    let expected = node.all_samples();
    let before = node.reader();
    compact(&node, LATER_MS);
    let after = node.reader();
    let count = sst_file_count(&node);
    assert!(count > 20, "{count}: files must be kept while a reader is open");
    for reader in [&before, &after] {
        let found = reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX).unwrap();
        let found: BTreeMap<_, Vec<_>> =
            found.into_iter().map(|(labels, points)| (labels, points.iter().collect())).collect();
        assert_eq!(found, expected);
    }
    drop(before);
    node.store().maintain(T0).unwrap();
    assert!(sst_file_count(&node) < 6, "the other reader was opened after the compaction");
}

#[test]
fn canceled_compaction_changes_nothing() {
    let mut node = TestNode::new();
    fill(&node, 0..12);
    let expected = query_results(&node);
    for max_calls in 0..40 {
        let calls = std::sync::atomic::AtomicU64::new(0);
        let throttle = |_| calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < max_calls;
        if node.store().compact(LATER_MS, false, &throttle).is_ok() {
            assert!(max_calls > 3, "compaction finished after only {max_calls} throttle calls");
            break;
        }
        assert!(generations(&node).iter().all(|(_, windows, _)| *windows == 1));
        let staging = std::fs::read_dir(node.config.dir.join("staging")).map_or(0, Iterator::count);
        assert_eq!(staging, 0, "staging files are removed");
    }
    assert_eq!(query_results(&node), expected);
    node.reopen();
    assert_eq!(query_results(&node), expected);
}

/// Opens a copy of the node's directory in the state in which a crash would leave it.
fn open_crash_copy(node: &TestNode) -> TestNode {
    let dir = tempfile::tempdir().unwrap();
    crate::tests::crash::copy_dir(&node.config.dir, &dir.path().join("store"));
    let config = StoreConfig { dir: dir.path().join("store"), ..node.config.clone() };
    let mut copy = TestNode { dir, config, files: Arc::new(OsFileSystem), store: None };
    copy.open().unwrap();
    copy
}

#[test]
fn crash_before_removing_sources_causes_no_duplicates() {
    let node = TestNode::new();
    fill(&node, 0..12);
    let open_reader = node.reader();
    node.store().compact(DAY_START_MS + 14 * WINDOW_MS, false, &no_throttle).unwrap();
    let t_ms = DAY_START_MS + 40 * WINDOW_MS;
    node.append(0, batch(vec![series("a", 9, &[(t_ms, 1.0)])]), t_ms);
    node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    node.store().flush().unwrap();
    let copy_after_first = open_crash_copy(&node);
    // Compact again while the reader still holds the first replaced generations.
    node.store().compact(LATER_MS, false, &no_throttle).unwrap();
    let copy_after_second = open_crash_copy(&node);
    drop(open_reader);
    for (mut node, windows) in [(copy_after_first, 12), (copy_after_second, 48)] {
        assert!(
            generations(&node).iter().any(|(start, window_count, _)| (*start, *window_count) == (0, windows))
        );
        assert_eq!(
            generations(&node).len(),
            2,
            "the other shard has only one generation after the first compaction"
        );
        assert!(sst_file_count(&node) < 9, "{}", sst_file_count(&node));
        // Late data must not be mistaken for a replaced generation.
        node.write(0, batch(vec![series("late", 1, &[(DAY_START_MS + 3 * WINDOW_MS, 1.0)])]));
        node.store().flush().unwrap();
        node.reopen();
        let mut all = node.all_samples();
        assert_eq!(all.remove(&labels("late", 1)).map(|samples| samples.len()), Some(1));
        assert_eq!(all.remove(&labels("a", 9)).map(|samples| samples.len()), Some(1));
        assert_eq!(all.values().map(Vec::len).sum::<usize>(), 12 * (5 * 30 + 1));
        assert_eq!(node.spans().len(), 24);
    }
}

#[test]
fn crash_between_index_and_data_keeps_sources() {
    let node = TestNode::new();
    fill(&node, 0..12);
    let expected = query_results(&node);
    let core = &node.store().core;
    let path = core.config.dir.join("half.sst");
    let generation = keys::GenerationId { class: 0, window_ms: DAY_START_MS, number: 2 };
    let prefix = keys::tenant(generation, ShardId(0), &Tenant::default());
    let mut file = core.rocks.sst_writer(keys::INDEX, &path).unwrap();
    file.put(keys::label_value(&prefix, "instance", "left over"), vec![1]);
    file.finish().unwrap();
    core.rocks.ingest(keys::INDEX, &[path]).unwrap();
    let copy = open_crash_copy(&node);
    assert_eq!(query_results(&copy), expected);
    compact(&copy, LATER_MS);
    assert_eq!(query_results(&copy), expected);
}

#[test]
fn retention_drops_compacted_window_only_when_fully_expired() {
    let node = TestNode::with_config(|config| {
        config.retention = RetentionPolicy::with_period_ms(Some(100 * WINDOW_MS))
    });
    for window in 0..26 {
        let t_ms = DAY_START_MS + window * WINDOW_MS;
        node.append(0, batch(vec![series("a", 1, &[(t_ms, window as f64)])]), t_ms);
    }
    node.store().commit(ShardId(0), Seq(26));
    node.store().flush().unwrap();
    assert_eq!(
        compact(&node, DAY_START_MS + 28 * WINDOW_MS).windows,
        2,
        "a day is too long for this retention"
    );
    let count = |now_ms| {
        node.store().maintain(now_ms).unwrap();
        node.select(&[]).first().map_or(0, |(_, points)| points.len())
    };
    let end = DAY_START_MS + 100 * WINDOW_MS;
    assert_eq!(count(end + 11 * WINDOW_MS), 26, "the first compacted window is partly within retention");
    assert_eq!(count(end + 12 * WINDOW_MS), 14);
    assert_eq!(count(end + 24 * WINDOW_MS), 2);
    assert_eq!(generations(&node), [(24, 1, 1), (25, 1, 1)]);
    assert_eq!(count(end + 26 * WINDOW_MS), 0);
}

#[test]
fn compacted_shard_can_be_moved_and_dropped() {
    let (node, mut joiner) = (TestNode::new(), TestNode::new());
    fill(&node, 0..14);
    let open_reader = node.reader();
    node.store().compact(DAY_START_MS + 14 * WINDOW_MS, false, &no_throttle).unwrap();
    let expected = query_results(&node);
    // The joiner has its own generations with the same numbers, including some that compaction has replaced.
    fill(&joiner, 0..14);
    let joiner_reader = joiner.reader();
    joiner.store().compact(DAY_START_MS + 14 * WINDOW_MS, false, &no_throttle).unwrap();
    for shard in 0..3 {
        let (position, mut chunks) = node.store().snapshot(ShardId(shard)).unwrap();
        joiner.store().install(ShardId(shard), position, &mut chunks).unwrap();
    }
    drop(joiner_reader);
    joiner.store().maintain(T0).unwrap();
    for _ in 0..2 {
        assert_eq!(query_results(&joiner), expected);
        joiner.reopen();
    }
    compact(&joiner, LATER_MS);
    assert_eq!(query_results(&joiner), expected);
    drop(open_reader);
    node.store().drop_shard(ShardId(1)).unwrap();
    node.store().create_shard(ShardId(1)).unwrap();
    node.store().maintain(T0).unwrap();
    let remaining = node.all_samples();
    assert!(
        remaining.len() < 5 + 14
            && remaining.keys().all(|labels| labels.name() == "a" || labels.name() == "short")
    );
}

#[test]
fn skips_generations_that_replay_depends_on() {
    let node = TestNode::new();
    // An unflushed window keeps the shard's base before the entries of the flushed windows.
    node.write(0, batch(vec![series("a", 1, &[(DAY_START_MS + 15 * WINDOW_MS, 1.0)])]));
    for window in 0..12 {
        node.write(0, batch(vec![series("a", 1, &[(DAY_START_MS + window * WINDOW_MS, 1.0)])]));
    }
    node.store().flusher.flush(&|_, window_ms| window_ms < DAY_START_MS + 12 * WINDOW_MS).unwrap();
    assert_eq!(node.store().compact(LATER_MS, true, &no_throttle).unwrap(), CompactionReport::default());
    assert_eq!(open_crash_copy(&node).all_samples(), node.all_samples());
    node.store().flush().unwrap();
    assert_eq!(node.store().compact(DAY_START_MS + 14 * WINDOW_MS, false, &no_throttle).unwrap().windows, 1);
    assert_eq!(
        (node.all_samples()[&labels("a", 1)].len(), open_crash_copy(&node).all_samples()),
        (13, node.all_samples())
    );
}

/// Flushes late data 40 times, `interval_ms` apart. Returns the most generations that its window had, and the
/// number of flushes of the current window.
fn flush_late_data_repeatedly(interval_ms: i64) -> (usize, usize) {
    let node = TestNode::new();
    let current_ms = DAY_START_MS + 15 * WINDOW_MS;
    let count_generations = |window| generations(&node).iter().filter(|(start, ..)| *start == window).count();

    let mut max_generations = 0;
    for round in 0..40 {
        // The current window stays in memory, so the shard's base precedes each late generation.
        let samples = [(DAY_START_MS + round, 1.0), (current_ms + round, 1.0)];
        node.write(0, batch(vec![series("a", 1, &samples)]));
        node.store().flusher.flush(&|_, window_ms| window_ms == DAY_START_MS).unwrap();

        // Compaction runs more often than late data is flushed.
        compact(&node, current_ms + round * interval_ms);
        compact(&node, current_ms + round * interval_ms);
        max_generations = max_generations.max(count_generations(0));
    }

    assert_eq!(node.all_samples()[&labels("a", 1)].len(), 80);
    assert_eq!(open_crash_copy(&node).all_samples(), node.all_samples());
    (max_generations, count_generations(15))
}

#[test]
fn continuous_late_data_does_not_prevent_compaction() {
    assert_eq!(flush_late_data_repeatedly(WINDOW_MS / 10), (11, 3));
}

#[test]
fn starved_compaction_flushes_at_most_once_per_window_length() {
    assert_eq!(flush_late_data_repeatedly(1), (29, 1));
}

#[test]
fn compaction_replaces_all_generations_of_its_first_window() {
    let node = TestNode::new();
    // The window has more generations than a compaction normally reads, and each overwrites the same sample.
    for round in 0..260 {
        node.write(0, batch(vec![series("a", 1, &[(DAY_START_MS, f64::from(round))])]));
        node.store().flush().unwrap();
    }
    let expected = node.all_samples();

    compact(&node, DAY_START_MS + 14 * WINDOW_MS);
    assert_eq!(generations(&node).len(), 1);
    assert_eq!(node.all_samples(), expected);
}

#[test]
fn warmup_reads_newest_indexes() {
    let mut node = TestNode::new();
    let warm_up = |node: &TestNode| node.store().warm_cache(&|| true).unwrap();
    assert_eq!(warm_up(&node), 0, "there is nothing to read");
    fill(&node, 0..3);
    node.reopen();
    let (three_windows, newest) = (warm_up(&node), node.store().warm_cache(&|| false).unwrap());
    assert!(0 < newest && newest < three_windows, "a canceled warmup read {newest} of {three_windows} bytes");
    fill(&node, 3..4);
    assert!(warm_up(&node) > three_windows);
}
