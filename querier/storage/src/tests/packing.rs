//! Tests that the samples of a window are packed once the next window receives data.

use super::deletes::metric_deletion;
use super::*;

const SERIES_COUNT: u32 = 100;

fn scrape(node: &TestNode, instances: std::ops::Range<u32>, t_ms: i64) {
    node.write(0, batch(instances.map(|instance| series("a", instance, &[(t_ms, t_ms as f64)])).collect()));
}

/// Returns a node with two samples per series in one window and four in the next, and its memory usage before
/// packing.
fn node_with_packed_window() -> (TestNode, u64) {
    let node = TestNode::new();
    [T0 - 30_000, T0 - 15_000, T0, T0 + 1, T0 + 2]
        .into_iter()
        .for_each(|t_ms| scrape(&node, 0..SERIES_COUNT, t_ms));
    let before = node.store().memory();
    scrape(&node, 0..SERIES_COUNT, T0 + 3);
    (node, before)
}

#[test]
fn packed_window_saves_memory_and_accepts_writes_and_deletes() {
    let (mut node, before) = node_with_packed_window();
    let saved = before.saturating_sub(node.store().memory());
    assert!(saved >= 30 * u64::from(SERIES_COUNT), "{saved}");
    scrape(&node, 0..2, T0 - 20_000);
    scrape(&node, SERIES_COUNT..SERIES_COUNT + 1, T0 - 20_000);
    let times = |node: &TestNode, instance| -> Vec<i64> {
        node.all_samples()[&labels("a", instance)].iter().map(|sample| sample.t_ms - T0).collect()
    };
    assert_eq!(times(&node, 1), [-30_000, -20_000, -15_000, 0, 1, 2, 3]);
    assert_eq!(times(&node, 2), [-30_000, -15_000, 0, 1, 2, 3]);
    node.delete(0, &metric_deletion("a", T0 - 15_000, T0));
    assert_eq!(times(&node, 2), [-30_000, 1, 2, 3]);
    let all = node.all_samples();
    assert_eq!(all.len(), SERIES_COUNT as usize + 1);
    node.reopen();
    assert_eq!(node.all_samples(), all);
    node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    node.store().flush().unwrap();
    assert_eq!(node.all_samples(), all);
}

#[test]
fn unpacking_all_series_frees_packed_copy() {
    let (node, before) = node_with_packed_window();
    scrape(&node, 0..SERIES_COUNT, T0 - 1);
    let grown = node.store().memory().saturating_sub(before);
    assert!(grown < 10 * u64::from(SERIES_COUNT), "{grown}");
}
