//! Tests of deletes: their order relative to writes, tombstones for data on disk, and their limits.

use tricord_model::Exemplar;

use super::compaction::{DAY_START_MS, LATER_MS, fill};
use super::*;
use crate::tombstone::MAX_TOMBSTONES;

pub(super) fn metric_deletion(name: &str, start_ms: i64, end_ms: i64) -> DeletionSpec {
    DeletionSpec {
        selectors: vec![vec![Matcher::equal("__name__", name)]],
        start_ms,
        end_ms,
        ..DeletionSpec::default()
    }
}

fn full_deletion(name: &str) -> DeletionSpec {
    metric_deletion(name, i64::MIN, i64::MAX)
}

fn flush_and_clean(node: &TestNode) -> CleanupReport {
    node.store().flush().unwrap();
    node.store().clean_tombstones(NOW_MS, &|_| true).unwrap()
}

#[test]
fn data_written_after_delete_is_kept() {
    let mut node = TestNode::new();
    let write = |node: &TestNode, value| node.write(0, batch(vec![series("a", 1, &[(T0 + 10, value)])]));
    write(&node, 1.0);
    node.delete(0, &full_deletion("a"));
    assert!(node.all_samples().is_empty(), "in memory");
    write(&node, 2.0);
    node.store().flush().unwrap();
    node.delete(0, &full_deletion("a"));
    assert!(node.all_samples().is_empty(), "on disk");
    write(&node, 3.0);
    let expected = BTreeMap::from([(labels("a", 1), vec![Sample::float(T0 + 10, 3.0)])]);
    for step in 0..6 {
        assert_eq!(node.all_samples(), expected, "step {step}");
        match step {
            0 => drop(node.store().flush().unwrap()),
            1 | 3 => node.reopen(),
            2 => drop(node.store().compact(LATER_MS, true, &|_| true).unwrap()),
            _ => drop(flush_and_clean(&node)),
        }
    }
    assert_eq!(node.store().stats().tombstones, 0);
}

#[test]
fn tombstone_survives_restart_and_snapshot() {
    let (mut node, mut joiner) = (TestNode::new(), TestNode::new());
    fill(&node, 0..3);
    let remaining =
        node.all_samples().into_iter().filter(|(labels, _)| labels.name() != "a").collect::<BTreeMap<_, _>>();
    (0..2).for_each(|shard| node.delete(shard, &full_deletion("a")));
    assert_eq!(node.store().stats().tombstones, 2);
    for round in 0..3 {
        assert_eq!(node.all_samples(), remaining);
        let reader = node.reader();
        assert!(reader.exemplars(&[], DAY_START_MS, LATER_MS, 0).unwrap().is_empty());
        assert_eq!(
            reader.label_values("__name__", &[], (DAY_START_MS, LATER_MS), 0, None).unwrap(),
            ["short"]
        );
        assert_eq!(reader.series(&[], (DAY_START_MS, LATER_MS), 0, None).unwrap().len(), 3);
        drop(reader);
        if round == 1 {
            // After this flush, replay skips the delete entry, and only its state row records it.
            node.store().flush().unwrap();
        }
        node.reopen();
        (0..3).for_each(|id| node.store().commit(ShardId(id), node.store().position(ShardId(id)).seq));
    }
    for shard in 0..3 {
        let (position, mut chunks) = node.store().snapshot(ShardId(shard)).unwrap();
        joiner.store().install(ShardId(shard), position, &mut chunks).unwrap();
    }
    assert_eq!((joiner.all_samples(), joiner.store().stats().tombstones), (remaining.clone(), 2));
    joiner.reopen();
    assert_eq!(joiner.all_samples(), remaining);
    let report = flush_and_clean(&joiner);
    assert_eq!((report.windows, report.pending_deletes), (3, 0));
    assert_eq!((joiner.all_samples(), joiner.store().stats().tombstones), (remaining, 0));
}

#[test]
fn cleanup_rewrites_only_affected_generations() {
    let mut node = TestNode::new();
    fill(&node, 0..14);
    node.store().compact(DAY_START_MS + 14 * WINDOW_MS, false, &|_| true).unwrap();
    let before = node.store().stats().deleted_samples;
    // Delete from a compacted window, from an uncompacted window, and with a selector that matches no series.
    node.delete(0, &metric_deletion("a", DAY_START_MS + 2 * WINDOW_MS, DAY_START_MS + 4 * WINDOW_MS - 1));
    node.delete(
        0,
        &metric_deletion(
            "a",
            DAY_START_MS + 12 * WINDOW_MS + 60_000,
            DAY_START_MS + 12 * WINDOW_MS + 120_000,
        ),
    );
    node.delete(1, &metric_deletion("nothing", DAY_START_MS, LATER_MS));
    let (expected, spans) = (node.all_samples(), node.spans());
    let trace = node.reader().trace(&TraceId([200; 16]), 0, u64::MAX).unwrap();
    let report = flush_and_clean(&node);
    assert_eq!((report.windows, report.pending_deletes), (2, 0));
    assert_eq!(node.store().stats().deleted_samples - before, 5 * 30 + 5 * 2);
    for _ in 0..2 {
        assert_eq!((node.all_samples(), node.spans()), (expected.clone(), spans.clone()));
        assert_eq!(node.reader().trace(&TraceId([200; 16]), 0, u64::MAX).unwrap(), trace);
        node.reopen();
    }
    assert_eq!(flush_and_clean(&node), CleanupReport::default(), "a second cleanup does nothing");
    node.store().compact(LATER_MS, false, &|_| true).unwrap();
    assert_eq!((node.all_samples(), node.spans()), (expected, spans));
}

#[test]
fn compaction_purges_deleted_data_and_tombstone() {
    let mut node = TestNode::new();
    fill(&node, 0..12);
    let last = DAY_START_MS + 12 * WINDOW_MS;
    (0..2).for_each(|shard| node.delete(shard, &metric_deletion("a", DAY_START_MS, last - WINDOW_MS)));
    node.store().flush().unwrap();
    let expected = node.all_samples();
    node.store().compact(LATER_MS, false, &|_| true).unwrap();
    assert_eq!((node.all_samples(), node.store().stats().tombstones), (expected.clone(), 0));
    node.reopen();
    assert_eq!(node.all_samples(), expected);
}

#[test]
fn exemplars_are_deleted_by_their_own_timestamps() {
    let node = TestNode::new();
    let exemplar = |t_ms| Exemplar { labels: Labels::from_pairs([("trace_id", "x")]), t_ms, value: 1.0 };
    let with_exemplars = SeriesBatch {
        exemplars: vec![exemplar(T0 + 5), exemplar(T0 + 25)],
        ..series("a", 1, &[(T0, 1.0), (T0 + 10, 2.0)])
    };
    node.write(0, batch(vec![with_exemplars.clone(), series("b", 1, &[(T0, 1.0)])]));
    node.store().flush().unwrap();
    node.delete(0, &metric_deletion("a", T0, T0 + 20));
    let check = |node: &TestNode| {
        let found = node.reader().exemplars(&[], T0, T0 + 100, 0).unwrap();
        assert_eq!(found, [(labels("a", 1), vec![exemplar(T0 + 25)])]);
        assert_eq!(node.all_samples().into_keys().collect::<Vec<_>>(), [labels("b", 1)]);
    };
    check(&node);
    flush_and_clean(&node);
    check(&node);
    // Repeat with the data in memory.
    let node = TestNode::new();
    node.write(0, batch(vec![with_exemplars, series("b", 1, &[(T0, 1.0)])]));
    node.delete(0, &metric_deletion("a", T0, T0 + 20));
    check(&node);
    node.store().flush().unwrap();
    check(&node);
}

#[test]
fn truncated_delete_removes_nothing() {
    let mut node = TestNode::new();
    node.append(0, batch(vec![series("a", 1, &[(T0, 1.0)])]), NOW_MS);
    assert_eq!(
        node.store().flush().unwrap().uncommitted,
        1,
        "the memtable is sealed and waits for the commit"
    );
    node.append_delete(0, &full_deletion("a")).unwrap();
    assert!(node.all_samples().is_empty());
    node.store().commit(ShardId(0), Seq(1));
    assert_eq!(
        node.store().flush().unwrap().uncommitted,
        1,
        "the memtable must not be flushed while its delete is uncommitted"
    );
    node.store().truncate(ShardId(0), Seq(1)).unwrap();
    for _ in 0..2 {
        assert_eq!((node.all_samples().len(), node.store().stats().tombstones), (1, 0));
        node.store().flush().unwrap();
        node.reopen();
    }
}

#[test]
fn cleanup_frees_tombstone_capacity() {
    let node = TestNode::new();
    fill(&node, 0..1);
    for n in 0..MAX_TOMBSTONES as i64 {
        node.delete(0, &metric_deletion("a", DAY_START_MS + n, DAY_START_MS + n));
    }
    let error = node.append_delete(0, &full_deletion("a")).unwrap_err();
    assert!(error.to_string().contains("clean_tombstones"), "{error}");
    for other in [Tenant::new("other").unwrap(), Tenant::default().archive("policies").unwrap()] {
        node.store().validate_delete(ShardId(0), &other, &full_deletion("a")).unwrap();
    }
    node.delete(1, &full_deletion("a"));
    assert_eq!(flush_and_clean(&node).pending_deletes, 0);
    node.append_delete(0, &full_deletion("a")).unwrap();
    // The total size of the tombstones is also limited.
    let long_name = "x".repeat(DeletionSpec::MAX_BYTES - 1000);
    let accepted =
        (0..MAX_TOMBSTONES).take_while(|_| node.append_delete(1, &full_deletion(&long_name)).is_ok()).count();
    assert!((32..70).contains(&accepted), "{accepted}");
}

#[test]
fn delete_does_not_affect_other_tenants() {
    let node = TestNode::new();
    let other = Tenant::new("other").unwrap();
    for tenant in [&Tenant::default(), &other] {
        node.write_as(tenant, 0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    }
    node.store().flush().unwrap();
    node.delete(0, &full_deletion("a"));
    assert_eq!((node.all_samples().len(), node.sample_count(&other)), (0, 1));
    flush_and_clean(&node);
    assert_eq!((node.all_samples().len(), node.sample_count(&other)), (0, 1));
}

#[test]
fn finds_matching_series_in_memory_and_on_disk() {
    let node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    let has_any = |deletion: &DeletionSpec| node.reader().has_matching_data(deletion).unwrap();
    assert!(has_any(&full_deletion("a")) && !has_any(&full_deletion("b")));
    node.store().flush().unwrap();
    assert!(has_any(&full_deletion("a")) && !has_any(&full_deletion("b")));
    // Evict the series from memory.
    let later = NOW_MS + 10 * WINDOW_MS;
    for now_ms in [later, later + 61_000 + 2 * WINDOW_MS, later + 130_000 + 4 * WINDOW_MS] {
        node.store().maintain(now_ms).unwrap();
        node.append(0, batch(vec![series("b", 1, &[(now_ms, 1.0)])]), now_ms);
        node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    }
    assert_eq!(node.store().series_count(ShardId(0)), 1);
    assert!(has_any(&full_deletion("a")));
    assert!(!has_any(&metric_deletion("a", T0 + WINDOW_MS, T0 + 2 * WINDOW_MS)));
}

#[test]
fn snapshot_is_unaffected_by_later_deletes() {
    let (source, mut restored) = (TestNode::new(), TestNode::new());
    source.write(0, batch(vec![series("a", 1, &[(T0 + 10, 1.0)]), series("b", 1, &[(T0 + 10, 2.0)])]));
    source.store().flush().unwrap();
    let (position, mut chunks) = source.store().snapshot(ShardId(0)).unwrap();
    // This delete matches nothing, so cleanup only marks it as applied in the manifest entries, which the
    // snapshot has not read yet.
    source.delete(0, &full_deletion("nothing"));
    assert_eq!((flush_and_clean(&source).pending_deletes, source.store().stats().tombstones), (0, 0));
    restored.store().install_backup(ShardId(0), position.seq, &mut chunks).unwrap();
    // The restored shard's next entry has the same sequence number as that delete.
    restored.delete(0, &full_deletion("a"));
    assert_eq!(restored.store().position(ShardId(0)).seq, source.store().position(ShardId(0)).seq);
    let expected = BTreeMap::from([(labels("b", 1), vec![Sample::float(T0 + 10, 2.0)])]);
    assert_eq!(restored.all_samples(), expected);
    flush_and_clean(&restored);
    restored.reopen();
    assert_eq!((restored.all_samples(), restored.store().stats().tombstones), (expected, 0));
}
