//! Periodic maintenance: retention, flushing and WAL trimming.

use super::*;

#[test]
fn windows_past_retention_are_dropped_whole() {
    let mut node = Node::with(|config| config.retention = Retention::keeping(Some(4 * WINDOW)));
    for window in 0..4 {
        let at = T0 + window * WINDOW;
        node.append(0, batch(vec![series("a", 1, &[(at, window as f64)])]), at);
        node.append(0, Batch { spans: vec![span(window as u8, 0, at)], ..Batch::default() }, at);
    }
    node.store().commit(ShardId(0), Seq(8));
    node.store().flush().unwrap();
    let now = T0 + 6 * WINDOW + 1;
    node.store().maintain(now).unwrap();
    assert_eq!(node.select(&[])[0].1.floats, [2.0, 3.0], "the window that is partly inside stays");
    assert_eq!(node.spans().len(), 2);
    node.reopen();
    assert_eq!(node.select(&[])[0].1.floats, [2.0, 3.0]);
    node.store().maintain(T0 + 20 * WINDOW).unwrap();
    node.reopen();
    assert!(node.select(&[]).is_empty());
    assert!(node.spans().is_empty());
}

#[test]
fn memory_is_bounded_by_early_flushes_and_then_by_refusing() {
    // The memtables are too small to be spilled, which would also free memory.
    let node = Node::with(|config| config.memory_limit_bytes = 512 << 10);
    // Use irregular values, because a constant compresses to almost nothing.
    let value = |round: i64, n: u32| (f64::from(n) + round as f64 * 0.7).sin();
    let wide =
        |round: i64| batch((0..500).map(|n| series("a", n, &[(T0 + round, value(round, n))])).collect());
    let mut refused = None;
    for round in 0..1000 {
        let store = node.store();
        match validate(store, ShardId(0), &Tenant::default(), &wide(round), NOW) {
            Ok(validated) => {
                let entry = Entry {
                    shard: ShardId(0),
                    seq: Seq(round as u64 + 1),
                    epoch: Epoch(1),
                    payload: validated.payload,
                };
                store.append(vec![entry]).blocking_recv().unwrap().unwrap();
                store.commit(ShardId(0), Seq(round as u64 + 1));
            }
            Err(error) => {
                refused = Some((round, error));
                break;
            }
        }
    }
    let (round, error) = refused.expect("the bound is reached");
    assert!(matches!(error, Error::Overloaded { .. }) && tricord_wire::Error::from(error).retryable());
    assert!(node.store().maintain(NOW).unwrap().windows > 0, "the open window is written early");
    assert!(node.store().memory() < 256 << 10, "{}", node.store().memory());
    validate(node.store(), ShardId(0), &Tenant::default(), &wide(round), NOW).unwrap();
    assert_eq!(node.select(&[])[0].1.len(), round as usize);
}

#[test]
fn old_windows_are_written_by_maintenance_and_the_log_is_trimmed() {
    let mut node = Node::with(|config| {
        config.segment_bytes = 4096;
        config.keep_segments = 0;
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
    let before = node.store().stats().log_bytes;
    node.store().maintain(minutes(120)).unwrap();
    let report = node.store().maintain(minutes(126)).unwrap();
    assert_eq!(report.windows, 3, "all but the newest windows");
    node.store().maintain(minutes(126)).unwrap();
    let after = node.store().stats().log_bytes;
    assert!(after < before / 2, "{before} to {after} bytes of log");
    assert_eq!(node.store().entries(ShardId(0), Seq(0), 100).unwrap(), None, "a snapshot is needed");
    node.reopen();
    assert_eq!(node.select(&[Matcher::equal("instance", "7")])[0].1.len(), 120);
    assert_eq!(node.select(&[Matcher::equal("__name__", "idle")])[0].1.len(), 1);
}

#[test]
fn a_flush_leaves_no_log_unless_a_replica_lags() {
    let mut node = Node::with(|config| config.segment_bytes = 4096);
    let write = |node: &Node, n: i64| {
        for shard in 0..3 {
            node.write(shard, batch((0..20).map(|i| series("a", i, &[(T0 + n, n as f64)])).collect()));
        }
    };
    (0..50).for_each(|n| write(&node, n));
    let before = node.store().stats().log_bytes;
    assert!(before > 8 * 4096, "{before}");
    node.store().hold(ShardId(1), Some(Seq(49)));
    node.store().flush().unwrap();
    let kept = node.store().stats();
    assert!(kept.log_kept_bytes > 0 && kept.log_bytes < before / 2, "{kept:?}");
    assert!(node.store().entries(ShardId(1), Seq(49), 1).unwrap().is_some_and(|entries| entries.len() == 1));
    node.store().hold(ShardId(1), None);
    node.store().flush().unwrap();
    let left = node.store().stats();
    assert!(left.log_bytes < 100 && left.log_kept_bytes == 0, "{left:?}");
    for n in 50..53 {
        node.reopen();
        write(&node, n);
    }
    node.reopen();
    assert_eq!(node.store().position(ShardId(2)).seq, Seq(53));
    assert_eq!(node.all().values().map(Vec::len).collect::<Vec<_>>(), [53; 20]);
}
