//! Periodic maintenance: retention, flushing and WAL trimming.

use super::*;

#[test]
fn retention_drops_entire_windows() {
    let mut node = TestNode::with_config(|config| {
        config.retention = RetentionPolicy::with_period_ms(Some(4 * WINDOW_MS))
    });
    for window in 0..4 {
        let t_ms = T0 + window * WINDOW_MS;
        node.append(0, batch(vec![series("a", 1, &[(t_ms, window as f64)])]), t_ms);
        node.append(0, Batch { spans: vec![span(window as u8, 0, t_ms)], ..Batch::default() }, t_ms);
    }
    node.store().commit(ShardId(0), Seq(8));
    node.store().flush().unwrap();
    let now = T0 + 6 * WINDOW_MS + 1;
    node.store().maintain(now).unwrap();
    assert_eq!(node.select(&[])[0].1.floats, [2.0, 3.0], "a window that is partly within retention is kept");
    assert_eq!(node.spans().len(), 2);
    node.reopen();
    assert_eq!(node.select(&[])[0].1.floats, [2.0, 3.0]);
    node.store().maintain(T0 + 20 * WINDOW_MS).unwrap();
    node.reopen();
    assert!(node.select(&[]).is_empty());
    assert!(node.spans().is_empty());
}

#[test]
fn memory_limit_rejects_writes_until_early_flush() {
    // The memtables are too small to be spilled, which would also free memory.
    let node = TestNode::with_config(|config| config.memory_limit_bytes = 512 << 10);
    // Use irregular values, because a constant compresses to almost nothing.
    let value = |round: i64, n: u32| (f64::from(n) + round as f64 * 0.7).sin();
    let wide_batch =
        |round: i64| batch((0..500).map(|n| series("a", n, &[(T0 + round, value(round, n))])).collect());
    let mut rejection = None;
    for round in 0..1000 {
        let store = node.store();
        match validate(store, ShardId(0), &Tenant::default(), &wide_batch(round), NOW_MS) {
            Ok(validated) => {
                let entry = WalEntry {
                    shard: ShardId(0),
                    seq: Seq(round as u64 + 1),
                    epoch: Epoch(1),
                    payload: validated.payload,
                };
                store.append(vec![entry]).blocking_recv().unwrap().unwrap();
                store.commit(ShardId(0), Seq(round as u64 + 1));
            }
            Err(error) => {
                rejection = Some((round, error));
                break;
            }
        }
    }
    let (round, error) = rejection.expect("the memory limit is reached");
    assert!(matches!(error, Error::Overloaded { .. }) && tricord_wire::Error::from(error).retryable());
    assert!(node.store().maintain(NOW_MS).unwrap().windows > 0, "the open window is flushed early");
    assert!(node.store().memory() < 256 << 10, "{}", node.store().memory());
    validate(node.store(), ShardId(0), &Tenant::default(), &wide_batch(round), NOW_MS).unwrap();
    assert_eq!(node.select(&[])[0].1.len(), round as usize);
}

#[test]
fn shrinking_memtables_flushes_only_the_oldest_windows() {
    let node = TestNode::new();
    for window in -2..=0 {
        node.write(0, batch((0..20).map(|n| series("a", n, &[(T0 + window * WINDOW_MS, 1.0)])).collect()));
    }
    let store = node.store();
    assert_eq!(store.shrink_memtables(u64::MAX, 0).unwrap().windows, 0, "usage is below the high mark");
    let used = store.memory_usage().memtable_bytes;
    assert_eq!(store.shrink_memtables(used, used - 1).unwrap().windows, 1);
    assert_eq!(store.shrink_memtables(0, 0).unwrap().windows, 2);
    let usage = store.memory_usage();
    assert!(usage.memtable_bytes == 0 && usage.series_bytes > 0, "{usage:?}");
    assert_eq!(node.all_samples().values().map(Vec::len).collect::<Vec<_>>(), [3; 20]);
}

#[test]
fn fenced_shard_does_not_cause_flushes_of_small_memtables() {
    let node = TestNode::new();
    let store = node.store();
    node.write(0, batch(vec![series("a", 0, &[(T0, 1.0)])]));
    let small_bytes = store.memory_usage().memtable_bytes;
    node.write(1, batch((0..20).map(|n| series("b", n, &[(T0, 1.0)])).collect()));
    store.core.find(ShardId(1)).unwrap().state.write().fence(Error::corrupt("test"));
    assert_eq!(store.shrink_memtables(small_bytes, small_bytes).unwrap().windows, 0);
}

#[test]
fn maintenance_flushes_old_windows_and_trims_wal() {
    let mut node = TestNode::with_config(|config| {
        config.segment_bytes = 4096;
        config.max_retained_segments = 0;
    });
    let minutes = |n: i64| T0 + n * 60_000;
    for n in 0..120 {
        node.append(
            0,
            batch((0..20).map(|i| series("a", i, &[(minutes(n), n as f64)])).collect()),
            minutes(n),
        );
        node.append(1, batch(vec![series("idle", 1, &[(T0, 1.0)])]), minutes(n));
    }
    for shard in 0..2 {
        node.store().commit(ShardId(shard), Seq(120));
    }
    let before = node.store().stats().wal_bytes;
    node.store().maintain(minutes(120)).unwrap();
    let report = node.store().maintain(minutes(126)).unwrap();
    assert_eq!(report.windows, 3, "all but the newest windows");
    node.store().maintain(minutes(126)).unwrap();
    let after = node.store().stats().wal_bytes;
    assert!(after < before / 2, "the WAL went from {before} to {after} bytes");
    assert_eq!(node.store().entries(ShardId(0), Seq(0), 100).unwrap(), None, "a snapshot is needed");
    node.reopen();
    assert_eq!(node.select(&[Matcher::equal("instance", "7")])[0].1.len(), 120);
    assert_eq!(node.select(&[Matcher::equal("__name__", "idle")])[0].1.len(), 1);
}

#[test]
fn flush_trims_wal_unless_replica_lags() {
    let mut node = TestNode::with_config(|config| config.segment_bytes = 4096);
    let write = |node: &TestNode, n: i64| {
        for shard in 0..3 {
            node.write(shard, batch((0..20).map(|i| series("a", i, &[(T0 + n, n as f64)])).collect()));
        }
    };
    (0..50).for_each(|n| write(&node, n));
    let before = node.store().stats().wal_bytes;
    assert!(before > 8 * 4096, "{before}");
    node.store().retain_wal(ShardId(1), Some(Seq(49)));
    node.store().flush().unwrap();
    let retained = node.store().stats();
    assert!(retained.wal_retained_bytes > 0 && retained.wal_bytes < before / 2, "{retained:?}");
    assert!(node.store().entries(ShardId(1), Seq(49), 1).unwrap().is_some_and(|entries| entries.len() == 1));
    node.store().retain_wal(ShardId(1), None);
    node.store().flush().unwrap();
    let released = node.store().stats();
    assert!(released.wal_bytes < 100 && released.wal_retained_bytes == 0, "{released:?}");
    for n in 50..53 {
        node.reopen();
        write(&node, n);
    }
    node.reopen();
    assert_eq!(node.store().position(ShardId(2)).seq, Seq(53));
    assert_eq!(node.all_samples().values().map(Vec::len).collect::<Vec<_>>(), [53; 20]);
}
