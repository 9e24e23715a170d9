//! Eviction of idle series from memory.

use super::*;

#[test]
fn idle_series_are_forgotten_and_come_back_under_a_new_id() {
    let mut node = Node::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    node.append(0, batch((0..50).map(|i| series("a", i, &[(T0, 1.0)])).collect()), T0);
    node.store().commit(ShardId(0), Seq(1));
    node.store().flush().unwrap();
    let later = T0 + 5 * WINDOW;
    node.store().maintain(later).unwrap();
    node.append(0, batch(vec![series("b", 1, &[(later, 1.0)])]), later);
    assert_eq!(node.store().series_in(ShardId(0)), 1);
    node.append(0, batch(vec![series("a", 7, &[(later, 2.0)])]), later);
    node.store().commit(ShardId(0), Seq(3));
    assert_eq!(node.select(&[Matcher::equal("instance", "7")])[0].1.floats, [1.0, 2.0]);
    node.reopen();
    assert_eq!(node.store().series_in(ShardId(0)), 2);
    node.store().flush().unwrap();
    node.store().maintain(later).unwrap();
    node.reopen();
    assert_eq!(node.store().series_in(ShardId(0)), 2, "their rows are gone too");
    assert_eq!(node.select(&[Matcher::equal("instance", "7")])[0].1.floats, [1.0, 2.0]);
}

/// Returns a store with the series `old` in a flushed window and the series `new` in a window that is
/// `windows` later.
fn renewed(windows: i64, memory_limit_bytes: u64) -> Node {
    let node = Node::with(|config| config.memory_limit_bytes = memory_limit_bytes);
    let write = |name: &str, t_ms| {
        node.append(0, batch((0..50).map(|i| series(name, i, &[(t_ms, 1.0)])).collect()), NOW);
        node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
        node.store().flush().unwrap();
    };
    write("old", T0 - windows * WINDOW);
    write("new", T0);
    node
}

#[test]
fn series_that_the_data_has_left_behind_are_forgotten_before_the_clock_says_so() {
    for (windows, left) in [(0, 101), (1, 101), (2, 51), (5, 51)] {
        let node = renewed(windows, u64::MAX);
        // Advance the clock by one minute.
        node.store().maintain(NOW + 60_000).unwrap();
        node.append(0, batch(vec![series("next", 1, &[(T0, 1.0)])]), NOW + 60_000);
        assert_eq!(node.store().series_in(ShardId(0)), left, "{windows} windows");
        assert_eq!(node.all().len(), 101);
    }
}

#[test]
fn a_series_that_came_back_is_not_forgotten() {
    let node = renewed(5, u64::MAX);
    node.store().maintain(NOW + 60_000).unwrap();
    // The series was found idle, but is written again before its eviction.
    node.append(0, batch(vec![series("old", 7, &[(T0, 2.0)])]), NOW + 60_000);
    node.append(0, batch(vec![series("next", 1, &[(T0, 1.0)])]), NOW + 60_000);
    assert_eq!(node.store().series_in(ShardId(0)), 52);
    assert_eq!(node.select(&[Matcher::equal("instance", "7")]).len(), 2);
    let of_old = node.select(&[Matcher::equal("instance", "7"), Matcher::equal("__name__", "old")]);
    assert_eq!(of_old[0].1.floats, [1.0, 2.0]);
}

#[test]
fn short_memory_forgets_series_that_are_written_out_and_not_in_use() {
    let node = renewed(0, 40_000);
    let after = |ms: i64| {
        node.store().maintain(NOW + ms).unwrap();
        node.append(0, batch(vec![series("next", 1, &[(T0 + ms, 1.0)])]), NOW + ms);
        node.store().series_in(ShardId(0))
    };
    assert_eq!(after(60_000), 101, "all were in use a minute ago");
    assert_eq!(after(300_000), 1);
}

/// The primary evicts idle series even if they fill memory and all writes are rejected.
#[test]
fn room_is_made_where_series_that_nobody_uses_fill_memory() {
    let node = Node::with(|config| config.memory_limit_bytes = 1 << 20);
    let try_write = |first: u32, now_ms: i64| {
        let all = (first..first + 100).map(|n| series("a", n, &[(T0, 1.0)])).collect();
        validate(node.store(), ShardId(0), &Tenant::default(), &batch(all), now_ms)
    };
    let mut next = 0;
    let is_full = |next: u32, now_ms: i64| matches!(try_write(next, now_ms), Err(Error::Overloaded { .. }));
    while !is_full(next, NOW) {
        while !is_full(next + 100, NOW) {
            next += 200;
            let all = (next..next + 100).map(|n| series("a", n, &[(T0, 1.0)])).collect();
            node.write(0, batch(all));
        }
        node.store().flush().unwrap();
    }
    let later = NOW + 10 * 60_000;
    node.store().maintain(later).unwrap();
    assert!(is_full(next, later), "whoever would write is refused, and nothing else changes that");
    let shard = ShardId(0);
    loop {
        let validated = node.store().validate_idle(shard, later).unwrap();
        if validated.is_empty {
            break;
        }
        let seq = node.store().position(shard).seq.next();
        let entry = Entry { shard, seq, epoch: Epoch(1), payload: validated.payload };
        node.store().append(vec![entry]).blocking_recv().unwrap().unwrap();
    }
    assert!(!is_full(next, later), "{} bytes are held", node.store().memory());
    assert!(node.select(&[]).len() >= 100, "what is forgotten can be read all the same");
}
