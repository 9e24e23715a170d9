//! Tests of the work that span scans avoid.

use super::compaction::DAY_START_MS;
use super::sampling::{SHARD, write};
use super::*;
use crate::traces::{BlockPredicate, SpanBatch, TraceLocator};

#[test]
fn scan_ends_at_the_minimum_start_time() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    (0..3).for_each(|window| write(&node, 1..3, 1..3, DAY_START_MS + window * WINDOW_MS));
    let (predicate, mut visited) = (BlockPredicate::default(), Vec::new());
    let second_window_ns = (DAY_START_MS + WINDOW_MS) as u64 * 1_000_000;
    let visit = &mut |_: SpanBatch<'_>, locator: &TraceLocator<'_>| {
        visited.push(locator.window_ns().start);
        predicate.raise_min_start(second_window_ns);
        Ok(ControlFlow::Continue(()))
    };
    node.reader().scan_span_batches((0, u64::MAX / 2), 0, &predicate, visit).unwrap();
    assert_eq!(visited, [second_window_ns + WINDOW_MS as u64 * 1_000_000, second_window_ns]);
}
