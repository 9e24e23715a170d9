//! Tests that the samples of a window are packed once the next window receives data.

use super::deletes::of;
use super::*;

const SERIES: u32 = 100;

fn scrape(node: &Node, instances: std::ops::Range<u32>, t_ms: i64) {
    node.write(0, batch(instances.map(|instance| series("a", instance, &[(t_ms, t_ms as f64)])).collect()));
}

/// Returns a node with two samples per series in one window and four in the next, and its memory usage before
/// packing.
fn packed() -> (Node, u64) {
    let node = Node::new();
    [T0 - 30_000, T0 - 15_000, T0, T0 + 1, T0 + 2]
        .into_iter()
        .for_each(|t_ms| scrape(&node, 0..SERIES, t_ms));
    let before = node.store().memory();
    scrape(&node, 0..SERIES, T0 + 3);
    (node, before)
}

#[test]
fn a_packed_window_takes_less_memory_and_still_takes_writes_and_deletes() {
    let (mut node, before) = packed();
    let saved = before.saturating_sub(node.store().memory());
    assert!(saved >= 30 * u64::from(SERIES), "{saved}");
    scrape(&node, 0..2, T0 - 20_000);
    scrape(&node, SERIES..SERIES + 1, T0 - 20_000);
    let times = |node: &Node, instance| -> Vec<i64> {
        node.all()[&labels("a", instance)].iter().map(|sample| sample.t_ms - T0).collect()
    };
    assert_eq!(times(&node, 1), [-30_000, -20_000, -15_000, 0, 1, 2, 3]);
    assert_eq!(times(&node, 2), [-30_000, -15_000, 0, 1, 2, 3]);
    node.delete(0, &of("a", T0 - 15_000, T0));
    assert_eq!(times(&node, 2), [-30_000, 1, 2, 3]);
    let all = node.all();
    assert_eq!(all.len(), SERIES as usize + 1);
    node.reopen();
    assert_eq!(node.all(), all);
    node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    node.store().flush().unwrap();
    assert_eq!(node.all(), all);
}

#[test]
fn where_senders_go_on_with_a_packed_window_it_is_not_there_twice() {
    let (node, before) = packed();
    scrape(&node, 0..SERIES, T0 - 1);
    let grown = node.store().memory().saturating_sub(before);
    assert!(grown < 10 * u64::from(SERIES), "{grown}");
}
