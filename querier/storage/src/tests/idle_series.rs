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

/// The primary evicts idle series even if they fill memory and all writes are rejected.
#[test]
fn eviction_frees_memory_while_writes_are_rejected() {
    let node = TestNode::with_config(|config| config.memory_limit_bytes = 1 << 20);
    let try_write = |first: u32, now_ms: i64| {
        let all = (first..first + 100).map(|n| series("a", n, &[(T0, 1.0)])).collect();
        validate(node.store(), ShardId(0), &Tenant::default(), &batch(all), now_ms)
    };
    let mut next = 0;
    let is_full = |next: u32, now_ms: i64| matches!(try_write(next, now_ms), Err(Error::Overloaded { .. }));
    while !is_full(next, NOW_MS) {
        while !is_full(next + 100, NOW_MS) {
            next += 200;
            let all = (next..next + 100).map(|n| series("a", n, &[(T0, 1.0)])).collect();
            node.write(0, batch(all));
        }
        node.store().flush().unwrap();
    }
    let later = NOW_MS + 10 * 60_000;
    node.store().maintain(later).unwrap();
    assert!(is_full(next, later), "writes are rejected until series are evicted");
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
    assert!(!is_full(next, later), "{} bytes are in use", node.store().memory());
    assert!(node.select(&[]).len() >= 100, "evicted series are still readable");
}
