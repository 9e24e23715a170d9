//! Tests of flushes that write days and months, and of the compactions that create and split months.

use std::ops::Range;

use tricord_model::Exemplar;

use super::deletes::metric_deletion;
use super::sampling::SHARD;
use super::*;
use crate::manifest::{WINDOWS_PER_DAY, WINDOWS_PER_MONTH};

pub(super) const DAY_MS: i64 = 48 * WINDOW_MS;
/// The start of a month that has ended.
pub(super) const MONTH_START_MS: i64 = (T0 / (32 * DAY_MS) - 2) * 32 * DAY_MS;

pub(super) fn new_node() -> TestNode {
    let node = TestNode::with_config(|config| {
        config.retention = RetentionPolicy::with_period_ms(Some(200 * DAY_MS));
    });
    node.store().set_flush_clock(NOW_MS);
    node
}

fn restart(node: &mut TestNode) {
    node.reopen();
    node.store().set_flush_clock(NOW_MS);
    node.store().commit(SHARD, node.store().position(SHARD).seq);
}

/// Writes four samples and an exemplar per day of the month, and a series that exists only on that day.
pub(super) fn write_days(node: &TestNode, days: Range<i64>, value: f64) {
    let mut list = Vec::new();
    let mut daily = series("a", 0, &[]);
    for day in days {
        let day_ms = MONTH_START_MS + day * DAY_MS;
        let offsets = [0, DAY_MS / 3, DAY_MS / 2, DAY_MS - 1];

        daily.samples.extend(offsets.map(|offset| Sample::float(day_ms + offset, value + day as f64)));
        daily.exemplars.push(Exemplar {
            labels: Labels::from_pairs([("trace_id", "x")]),
            t_ms: day_ms,
            value,
        });
        list.push(series("short", day as u32, &[(day_ms + 1, value)]));
    }

    list.push(daily);
    assert_eq!(node.write(SHARD.0, batch(list)).rejected_samples, 0);
}

/// Returns the first day, counted from the start of the month, and the window count of each generation.
pub(super) fn generations(node: &TestNode) -> Vec<(i64, u16)> {
    let handle = node.store().core.handle(SHARD).unwrap();
    let shard = handle.state.read();

    let mut found = Vec::new();
    for (window_ms, entries) in &shard.manifest {
        let day = (window_ms - MONTH_START_MS) / DAY_MS;
        found.extend(entries.iter().map(|entry| (day, entry.window_count)));
    }
    found
}

fn query_results(node: &TestNode) -> impl PartialEq + std::fmt::Debug + use<> {
    let exemplars = node.reader().exemplars(&[], i64::MIN, i64::MAX, 0).unwrap();
    (node.all_samples(), exemplars, node.spans())
}

/// Checks that `action` does not change query results, also after a restart, and leaves a valid directory.
fn check_unchanged(node: &mut TestNode, action: impl FnOnce(&Arc<Store>)) {
    let expected = query_results(node);
    action(node.store());
    assert_eq!(query_results(node), expected);

    node.store = None;
    let report = check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);

    restart(node);
    assert_eq!(query_results(node), expected);
}

fn flush(store: &Arc<Store>) {
    store.flush().unwrap();
}

fn compact(store: &Arc<Store>) {
    store.compact(NOW_MS, false, &|_| true).unwrap();
}

#[test]
fn backfill_is_flushed_in_months_and_days() {
    let mut node = new_node();
    write_days(&node, 3..34, 1.0);
    check_unchanged(&mut node, flush);
    assert_eq!(generations(&node), [(0, WINDOWS_PER_MONTH), (32, WINDOWS_PER_DAY), (33, WINDOWS_PER_DAY)]);

    let day_ms = MONTH_START_MS + 30 * DAY_MS;
    let found =
        node.reader().select(&[Matcher::equal("__name__", "a")], day_ms - 1, day_ms, u64::MAX).unwrap();
    assert_eq!(found[0].1.t_ms, [day_ms]);
}

#[test]
fn replay_skips_exactly_the_flushed_samples() {
    let mut node = new_node();
    // The open window keeps all later entries in the WAL.
    node.write(SHARD.0, batch(vec![series("live", 0, &[(T0, 1.0)])]));
    write_days(&node, 0..33, 1.0);
    node.store().maintain(NOW_MS).unwrap();
    node.store().maintain(NOW_MS + WINDOW_MS / 2).unwrap();
    assert_eq!(generations(&node), [(0, WINDOWS_PER_MONTH), (32, WINDOWS_PER_DAY)]);

    node.write(SHARD.0, batch(vec![series("late", 0, &[(MONTH_START_MS + 5 * DAY_MS, 1.0)])]));
    check_unchanged(&mut node, |_| {});
    assert_eq!(node.store().flush().unwrap().samples, 2);
}

#[test]
fn month_is_not_flushed_while_one_of_its_windows_stays_open() {
    let mut node = new_node();
    write_days(&node, 0..8, 1.0);
    node.store().maintain(NOW_MS).unwrap();
    write_days(&node, 20..21, 1.0);

    check_unchanged(&mut node, |store| _ = store.maintain(NOW_MS + WINDOW_MS / 2).unwrap());
    assert_eq!(generations(&node), (0..8).map(|day| (day, WINDOWS_PER_DAY)).collect::<Vec<_>>());
}

#[test]
fn sparse_days_are_compacted_into_a_month_and_first_write_wins() {
    let mut node = new_node();
    write_days(&node, 5..6, 1.0);
    flush(node.store());
    write_days(&node, 0..9, 100.0);
    check_unchanged(&mut node, flush);

    check_unchanged(&mut node, compact);
    assert_eq!(generations(&node), [(0, WINDOWS_PER_MONTH)]);

    node.delete(SHARD.0, &metric_deletion("a", MONTH_START_MS + DAY_MS, MONTH_START_MS + 3 * DAY_MS));
    flush(node.store());
    check_unchanged(&mut node, |store| _ = store.clean_tombstones(NOW_MS, &|_| true).unwrap());
    assert_eq!(node.store().stats().tombstones, 0);
}

#[test]
fn late_spans_split_a_month() {
    let mut node = new_node();
    write_days(&node, 0..10, 1.0);
    flush(node.store());
    write_days(&node, 4..5, 100.0);
    node.write(SHARD.0, Batch { spans: vec![span(1, 1, MONTH_START_MS + 6 * DAY_MS)], ..Batch::default() });
    flush(node.store());

    // The reader keeps the replaced generations on disk until the restart, as a crash would.
    check_unchanged(&mut node, |store| {
        let _reader = store.reader(&[SHARD], &Tenant::default(), i64::MIN);
        compact(store);
    });
    assert!(generations(&node).iter().all(|(_, windows)| *windows <= WINDOWS_PER_DAY));
}

#[test]
fn month_expires_in_days_after_its_last_reader() {
    let node = new_node();
    write_days(&node, 0..10, 1.0);
    flush(node.store());

    let now_ms = MONTH_START_MS + 203 * DAY_MS + DAY_MS / 2;
    let reader = node.reader();
    node.store().compact(now_ms, false, &|_| true).unwrap();
    node.store().maintain(now_ms).unwrap();
    assert_eq!(generations(&node)[0], (0, WINDOWS_PER_DAY));

    // The first round removes the replaced month.
    drop(reader);
    node.store().maintain(now_ms).unwrap();
    node.store().maintain(now_ms).unwrap();
    assert_eq!(generations(&node)[0], (3, WINDOWS_PER_DAY));
    assert_eq!(node.sample_count(&Tenant::default()), 7 * 5);
}

#[test]
fn first_write_wins_if_a_month_is_flushed_during_its_split() {
    let node = new_node();
    write_days(&node, 0..10, 1.0);
    flush(node.store());
    let expected = node.all_samples();

    // Only the compactor's clock has reached the expiry of the month.
    let second_flush = std::sync::Once::new();
    let throttle = |_: u64| {
        second_flush.call_once(|| {
            write_days(&node, 0..10, 100.0);
            flush(node.store());
        });
        true
    };
    node.store().compact(MONTH_START_MS + 201 * DAY_MS, false, &throttle).unwrap();

    assert!(second_flush.is_completed());
    assert_eq!(node.all_samples(), expected);
}

#[test]
fn series_and_label_lists_of_a_month_are_precise_to_a_day() {
    let node = new_node();
    write_days(&node, 0..10, 1.0);
    flush(node.store());
    assert_eq!(generations(&node), [(0, WINDOWS_PER_MONTH)]);

    let day_ms = MONTH_START_MS + 4 * DAY_MS;
    let range = (day_ms + WINDOW_MS, day_ms + 2 * WINDOW_MS);
    let selectors = [vec![Matcher::equal("job", "test")]];
    let list_series = || node.reader().series(&selectors, range, 0, None).unwrap();
    assert_eq!(list_series(), [labels("a", 0), labels("short", 4)]);
    assert_eq!(node.reader().label_values("instance", &[], range, 0, None).unwrap(), ["0", "4"]);

    let empty_days = (MONTH_START_MS + 10 * DAY_MS, i64::MAX);
    assert!(node.reader().label_names(&[], empty_days, 0, None).unwrap().is_empty());

    node.delete(SHARD.0, &metric_deletion("a", day_ms, day_ms + DAY_MS - 1));
    assert_eq!(list_series(), [labels("short", 4)]);
}

#[test]
fn deleting_replaced_windows_keeps_the_generations_between_them() {
    let mut node = new_node();
    let write_span = |shard: u32, window: u8| {
        let spans = vec![span(window, 1, MONTH_START_MS + i64::from(window) * WINDOW_MS)];
        node.write(shard, Batch { spans, ..Batch::default() });
    };
    for window in [1, 2, 4, 5] {
        write_span(SHARD.0, window);
    }

    // A shard with a single generation is not compacted.
    write_span(SHARD.0 + 1, 3);
    check_unchanged(&mut node, |store| assert_eq!(store.flush().unwrap().windows, 5));
    check_unchanged(&mut node, compact);
    assert_eq!(generations(&node), [(0, WINDOWS_PER_DAY)]);
}

#[test]
fn failed_flush_commits_the_earlier_windows_and_removes_its_files() {
    let mut node = new_node();
    let spans = (0..3u8).map(|window| span(window + 1, 1, MONTH_START_MS + i64::from(window) * WINDOW_MS));
    node.write(SHARD.0, Batch { spans: spans.collect(), ..Batch::default() });

    // The second window fails after its index is written, because a directory has the name of its data file.
    let staging_dir = node.config.staging_dir();
    let blocked_path = staging_dir.join(format!("0-{}-1-data.sst", MONTH_START_MS + WINDOW_MS));
    check_unchanged(&mut node, |store| {
        std::fs::create_dir_all(&blocked_path).unwrap();
        assert!(store.flush().is_err());

        std::fs::remove_dir(&blocked_path).unwrap();
        assert_eq!(std::fs::read_dir(&staging_dir).unwrap().count(), 0);
    });
    assert_eq!(generations(&node), [(0, 1)]);

    check_unchanged(&mut node, flush);
    assert_eq!(generations(&node), [(0, 1); 3]);
}

#[test]
fn month_is_restored_from_a_snapshot_and_from_a_backup() {
    let source = new_node();
    // The open window keeps the month's entry in the WAL, so the snapshot has its samples twice.
    source.write(SHARD.0, batch(vec![series("live", 0, &[(T0, 1.0)])]));
    write_days(&source, 0..10, 1.0);
    source.store().flusher.flush(&|_, window_ms| window_ms < T0).unwrap();
    source.write(SHARD.0, batch(vec![series("late", 0, &[(MONTH_START_MS + 5 * DAY_MS, 1.0)])]));

    for is_backup in [false, true] {
        let mut target = new_node();
        let (position, mut chunks) = source.store().snapshot(SHARD).unwrap();
        if is_backup {
            target.store().install_backup(SHARD, position.seq, &mut chunks).unwrap();
        } else {
            target.store().install(SHARD, position, &mut chunks).unwrap();
        }
        assert_eq!(generations(&target), [(0, WINDOWS_PER_MONTH)]);
        assert_eq!(query_results(&target), query_results(&source));

        check_unchanged(&mut target, |store| assert_eq!(store.flush().unwrap().samples, 2));
    }
}
