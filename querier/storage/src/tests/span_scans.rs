//! Tests of the work that span scans avoid.

use super::compaction::{DAY_START_MS, LATER_MS};
use super::sampling::{SHARD, count_spans, sample, write};
use super::*;
use crate::reader::traces::span_batches::TraceLocator;
use crate::traces::{BlockPredicate, RollupResolution, SpanBatch};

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

/// Returns the number of spans that a scan decodes, and whether it read files. No roll-up has enough detail.
fn scan(node: &TestNode) -> (usize, bool) {
    let resolution = RollupResolution { unit_ns: 1, needs_names: true, needs_durations: true, service: None };
    let predicate = BlockPredicate::default().with_rollups(Some(resolution));
    let (reader, mut spans) = (node.reader(), Vec::new());
    let visit = &mut |span_batch: SpanBatch<'_>, _: &TraceLocator<'_>| {
        if let SpanBatch::Block(mut block) = span_batch {
            block.decode_spans(0..block.rows(), &mut spans)?;
        }
        Ok(ControlFlow::Continue(()))
    };
    reader.scan_span_batches((0, u64::MAX / 2), 0, &predicate, visit).unwrap();
    let stored = node.spans();
    assert!(spans.iter().all(|span| stored.contains(span)));
    (spans.len(), reader.has_attempted_file_read())
}

#[test]
fn small_windows_are_cached_until_their_spans_change() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY_START_MS);
    write(&node, 11..21, 1..4, DAY_START_MS + 2 * WINDOW_MS);
    node.store().flush().unwrap();
    assert_eq!([scan(&node), scan(&node)], [(60, true), (60, false)]);
    write(&node, 21..31, 1..4, DAY_START_MS);
    node.store().flush().unwrap();
    assert_eq!([scan(&node), scan(&node)], [(90, true), (90, false)], "late spans");
    node.store().compact(LATER_MS, true, &|_| true).unwrap();
    assert_eq!([scan(&node), scan(&node)], [(90, true), (90, false)], "compacted");
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    assert_eq!(count_spans(&node, None).1, 60, "sampling drops half of the first window's traces");
}
