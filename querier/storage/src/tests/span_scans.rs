//! Tests of the work that span scans avoid.

use super::compaction::{DAY_START_MS, LATER_MS};
use super::sampling::{SHARD, count_spans, named_span, sample, write};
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

#[test]
fn background_and_unordered_scans_leave_a_small_buffer_unsealed() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..2, 1..4, DAY_START_MS);

    let mut decoded = Vec::new();
    let visit = &mut |span_batch: SpanBatch<'_>, _: &TraceLocator<'_>| {
        let SpanBatch::Block(block) = span_batch else { panic!("expected a block") };
        decoded.extend(block.into_spans()?);
        Ok(ControlFlow::Continue(()))
    };
    let reader = node.reader().with_background(true);
    reader.scan_span_batches((0, u64::MAX / 2), 0, &BlockPredicate::default(), visit).unwrap();

    let mut spans = Vec::new();
    let visit = &mut |span_batch: SpanBatch<'_>| {
        let SpanBatch::Records(records) = span_batch else { panic!("the buffer was sealed") };
        spans.extend_from_slice(records);
        Ok(ControlFlow::Continue(()))
    };
    node.reader().scan_unordered_batches((0, u64::MAX / 2), &BlockPredicate::default(), visit).unwrap();
    assert_eq!(spans, node.spans());
    assert_eq!(decoded, spans);
}

/// Returns the number of spans that a scan decodes, and whether it read files. No roll-up has enough detail.
fn scan(node: &TestNode) -> (usize, bool) {
    let resolution = RollupResolution { unit_ns: 1, needs_names: true, needs_durations: true, service: None };
    let predicate = BlockPredicate::default().with_rollups(Some(resolution));
    let (reader, mut spans) = (node.reader(), Vec::new());
    let visit = &mut |span_batch: SpanBatch<'_>, _: &TraceLocator<'_>| {
        if let SpanBatch::Block(block) = span_batch {
            spans.extend(block.into_spans()?);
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

/// Returns the requests from `offset_ms` into the day, and whether the scan read any block.
fn count_requests(node: &TestNode, offset_ms: i64) -> (u64, bool) {
    let reader = node.reader();
    let mut count = 0;
    let range = ((DAY_START_MS + offset_ms) as u64 * 1_000_000, u64::MAX / 2);
    let result = reader.scan_requests(range, None, &mut |_, requests| {
        count += requests.iter().map(|request| request.weight).sum::<u64>();
        ControlFlow::Continue(())
    });
    result.map(|()| (count, reader.bytes_read() > 0)).unwrap()
}

#[test]
fn a_short_scan_of_a_shard_with_duplicates_does_not_truncate_the_next_summary() {
    let node = TestNode::new();
    write(&node, 1..11, 1..2, DAY_START_MS);
    node.write(1, Batch { spans: vec![named_span(20, 1, DAY_START_MS)], ..Batch::default() });
    node.store().flush().unwrap();
    write(&node, 9..11, 1..2, DAY_START_MS);

    assert_eq!([6_000, 0].map(|offset_ms| count_requests(&node, offset_ms).0), [5, 11]);
}

#[test]
fn request_summaries_follow_retries_late_spans_and_sampling() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    let count_since = |offset_ms| count_requests(&node, offset_ms);

    write(&node, 1..11, 1..2, DAY_START_MS);
    assert_eq!([6_000, 0].map(count_since), [(5, true), (10, false)], "in memory");
    node.store().flush().unwrap();
    assert_eq!([6_000, 0].map(count_since), [(5, true), (10, false)], "flushed");

    write(&node, 9..13, 1..2, DAY_START_MS);
    assert_eq!(count_since(0).0, 12, "two retried spans and two late ones");
    node.store().flush().unwrap();
    node.store().compact(LATER_MS, true, &|_| true).unwrap();
    assert_eq!(count_since(0).0, 12, "compacted");

    assert!(!node.reader().has_sampled_spans(0).unwrap());
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    assert_eq!(count_since(0).0, 18, "half of the traces remain, with a weight of 3");
    assert!(node.reader().has_sampled_spans(0).unwrap());
}
