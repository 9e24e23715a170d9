//! Eviction of idle series from memory.

use super::*;

#[test]
fn evicted_series_gets_new_id_when_written_again() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    node.append(0, batch((0..50).map(|i| series("a", i, &[(T0, 1.0)])).collect()), T0);
    node.store().commit(ShardId(0), Seq(1));
    node.store().flush().unwrap();
    let later = T0 + 5 * WINDOW_MS;
    node.store().maintain(later).unwrap();
    node.append(0, batch(vec![series("b", 1, &[(later, 1.0)])]), later);
    assert_eq!(node.store().series_count(ShardId(0)), 1);
    node.append(0, batch(vec![series("a", 7, &[(later, 2.0)])]), later);
    node.store().commit(ShardId(0), Seq(3));
    assert_eq!(node.select(&[Matcher::equal("instance", "7")])[0].1.floats, [1.0, 2.0]);
    node.reopen();
    assert_eq!(node.store().series_count(ShardId(0)), 2);
    node.store().flush().unwrap();
    node.store().maintain(later).unwrap();
    node.reopen();
    assert_eq!(node.store().series_count(ShardId(0)), 2, "the state rows of evicted series are deleted too");
    assert_eq!(node.select(&[Matcher::equal("instance", "7")])[0].1.floats, [1.0, 2.0]);
}

/// Returns a store with the series `old` in a flushed window and the series `new` in a window that is
/// `windows` later.
fn node_with_churn(windows: i64, memory_limit_bytes: u64) -> TestNode {
    let node = TestNode::with_config(|config| config.memory_limit_bytes = memory_limit_bytes);
    let write = |name: &str, t_ms| {
        node.append(0, batch((0..50).map(|i| series(name, i, &[(t_ms, 1.0)])).collect()), NOW_MS);
        node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
        node.store().flush().unwrap();
    };
    write("old", T0 - windows * WINDOW_MS);
    write("new", T0);
    node
}

#[test]
fn evicts_series_with_only_old_data_before_timeout() {
    for (windows, expected_series) in [(0, 101), (1, 101), (2, 51), (5, 51)] {
        let node = node_with_churn(windows, u64::MAX);
        // Advance the clock by one minute.
        node.store().maintain(NOW_MS + 60_000).unwrap();
        node.append(0, batch(vec![series("next", 1, &[(T0, 1.0)])]), NOW_MS + 60_000);
        assert_eq!(node.store().series_count(ShardId(0)), expected_series, "{windows} windows");
        assert_eq!(node.all_samples().len(), 101);
    }
}

#[test]
fn new_write_prevents_eviction() {
    let node = node_with_churn(5, u64::MAX);
    node.store().maintain(NOW_MS + 60_000).unwrap();
    // The series was found idle, but is written again before its eviction.
    node.append(0, batch(vec![series("old", 7, &[(T0, 2.0)])]), NOW_MS + 60_000);
    node.append(0, batch(vec![series("next", 1, &[(T0, 1.0)])]), NOW_MS + 60_000);
    assert_eq!(node.store().series_count(ShardId(0)), 52);
    assert_eq!(node.select(&[Matcher::equal("instance", "7")]).len(), 2);
    let old_series = node.select(&[Matcher::equal("instance", "7"), Matcher::equal("__name__", "old")]);
    assert_eq!(old_series[0].1.floats, [1.0, 2.0]);
}

#[test]
fn low_memory_evicts_flushed_series_sooner() {
    let node = node_with_churn(0, 40_000);
    let after = |ms: i64| {
        node.store().maintain(NOW_MS + ms).unwrap();
        node.append(0, batch(vec![series("next", 1, &[(T0 + ms, 1.0)])]), NOW_MS + ms);
        node.store().series_count(ShardId(0))
    };
    assert_eq!(after(60_000), 101, "all series were written a minute ago");
    assert_eq!(after(300_000), 1);
}

/// Series above the memory limit do not block existing series, and the primary evicts them without any write.
#[test]
fn full_memory_rejects_only_new_series_until_eviction() {
    const LIMIT: u64 = 1 << 20;
    let node = TestNode::with_config(|config| config.memory_limit_bytes = LIMIT);
    let mut next = 0;
    while node.store().series_bytes() <= LIMIT {
        node.write(0, batch((next..next + 100).map(|n| series("a", n, &[(T0, 1.0)])).collect()));
        node.store().flush().unwrap();
        next += 100;
    }
    assert!(node.store().series_bytes_by_tenant()[Tenant::DEFAULT] > LIMIT / 10 * 9);

    let try_write = |numbers: &[u32], t_ms: i64| {
        let encoded = batch(numbers.iter().map(|n| series("a", *n, &[(t_ms, 1.0)])).collect()).encode();
        let view = BatchView::read(&encoded).unwrap();
        let limits = SeriesLimits { quota: None, is_memory_full: true };
        let validated =
            node.store().validate_with_limits(ShardId(0), &Tenant::default(), view, limits, false, NOW_MS);
        validated.map(|validated| validated.counts)
    };
    let counts = try_write(&[0, next], NOW_MS).unwrap();
    assert_eq!((counts.samples, counts.rejected_samples, counts.over_series_limit), (1, 1, 1));
    assert!(counts.reasons[0].contains("no memory for more series of tenant default"), "{counts:?}");

    let old_ms = NOW_MS - 2 * 60 * 60_000;
    assert_eq!(try_write(&[0], old_ms).unwrap().samples, 1);
    let error = tricord_wire::Error::from(try_write(&[0, next], old_ms).unwrap_err());
    assert!(error.retryable(), "a backfill waits instead of losing samples: {error}");

    let later = NOW_MS + 10 * 60_000;
    node.store().maintain(later).unwrap();
    let shard = ShardId(0);
    loop {
        let validated = node.store().validate_eviction(shard, later).unwrap();
        if validated.is_empty {
            break;
        }
        let seq = node.store().position(shard).seq.next();
        let entry = WalEntry { shard, seq, epoch: Epoch(1), payload: validated.payload };
        node.store().append(vec![entry]).blocking_recv().unwrap().unwrap();
    }
    assert!(node.store().memory() < LIMIT / 2, "{} bytes are in use", node.store().memory());
    assert!(node.select(&[]).len() >= 100, "evicted series are still readable");
}
