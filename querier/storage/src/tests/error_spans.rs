//! Tests of the separate storage of error spans, missing roll-ups, and trace pins.

use tricord_model::time_units::DAY_MS;

use super::compaction::{DAY_START_MS, LATER_MS};
use super::sampling::{SHARD, named_span, sample, write};
use super::*;
use crate::keys::{self, GenerationId};
use crate::reader::traces::span_batches::TraceLocator;
use crate::traces::{BlockPredicate, RollupResolution, SpanBatch, rollup};

/// Returns a span with an error status.
fn error_span(trace: u8, id: u8, start_ms: i64) -> SpanRecord {
    let span = named_span(trace, id, start_ms);
    SpanRecord { span: [&span.span[..], &[15 << 3 | 2, 2, 3 << 3, 2]].concat().into(), ..span }
}

/// Writes traces of four spans. Each trace whose number is a multiple of `one_in` has one error span.
pub(super) fn write_traces_with_errors(
    node: &TestNode,
    traces: std::ops::Range<u8>,
    one_in: u8,
    start_ms: i64,
) {
    let span = |trace: u8, id: u8| {
        if trace.is_multiple_of(one_in) && id == 2 {
            error_span(trace, id, start_ms)
        } else {
            named_span(trace, id, start_ms)
        }
    };
    let spans = traces.flat_map(|trace| (1..5).map(move |id| (trace, id)));
    let spans = spans.map(|(trace, id)| span(trace, id)).collect();
    node.write(SHARD.0, Batch { spans, ..Batch::default() });
}

/// Runs a query for error spans. Returns the number of spans read, and the trace number of each error span.
pub(super) fn read_error_spans(node: &TestNode) -> (usize, Vec<u8>) {
    let (mut count, mut error_traces) = (0, Vec::new());
    let visit = &mut |span_batch: SpanBatch<'_>, _: &TraceLocator<'_>| {
        let mut spans = Vec::new();
        match span_batch {
            SpanBatch::Records(records) => spans.extend_from_slice(records),
            SpanBatch::Block(block) => spans = block.into_spans()?,
            SpanBatch::Rollup(_) => {}
        }
        count += spans.len();
        let is_error = |span: &&SpanRecord| span.span.ends_with(&[3 << 3, 2]);
        error_traces.extend(spans.iter().filter(is_error).map(|span| span.trace_id.0[0]));
        Ok(ControlFlow::Continue(()))
    };
    node.reader()
        .scan_span_batches((0, u64::MAX / 2), 0, &BlockPredicate::default().errors_only(true), visit)
        .unwrap();
    error_traces.sort_unstable();
    (count, error_traces)
}

#[test]
fn error_query_reads_only_error_spans() {
    let mut node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write_traces_with_errors(&node, 1..101, 25, DAY_START_MS);
    let error_traces = vec![25, 50, 75, 100];
    assert_eq!(
        read_error_spans(&node),
        (16, error_traces.clone()),
        "in memory, only the traces with errors are read"
    );
    node.store().flush().unwrap();
    assert_eq!(read_error_spans(&node), (4, error_traces.clone()));
    // Add a window without errors and a window with many.
    write_traces_with_errors(&node, 101..121, 121, DAY_START_MS + WINDOW_MS);
    (0..300).for_each(|late_ms| {
        write_traces_with_errors(&node, 121..125, 1, DAY_START_MS + 2 * WINDOW_MS + late_ms)
    });
    node.store().flush().unwrap();
    let all = [error_traces, (0..1200).map(|index| 121 + (index / 300) as u8).collect()].concat();
    for stage in ["flushed", "compacted", "reopened"] {
        assert_eq!(read_error_spans(&node), (4 + 4800, all.clone()), "{stage}");
        match stage {
            "flushed" => drop(node.store().compact(LATER_MS, true, &|_| true).unwrap()),
            _ => node.reopen(),
        }
    }
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    let remaining = [&[25, 75], &all[4..]].concat();
    for stage in ["sampled", "cleaned"] {
        assert_eq!(read_error_spans(&node), (2 + 4800, remaining.clone()), "{stage}");
        node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    }
    // Add late spans without errors to a window that has error spans.
    write_traces_with_errors(&node, 1..11, 11, DAY_START_MS);
    node.store().flush().unwrap();
    assert_eq!(read_error_spans(&node), (2 + 4800, remaining));
}

#[test]
fn tiny_generation_has_no_copy_and_keeps_the_copy_of_its_window() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write_traces_with_errors(&node, 1..101, 25, DAY_START_MS);
    node.store().flush().unwrap();
    write_traces_with_errors(&node, 101..102, 1, DAY_START_MS);
    node.store().flush().unwrap();
    assert_eq!(read_error_spans(&node), (4 + 4, vec![25, 50, 75, 100, 101]));

    // Sampling prevents compaction from merging the generations.
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    node.store().flush().unwrap();
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert_eq!(read_error_spans(&node), (2 + 4, vec![25, 75, 101]));
}

#[test]
fn spans_count_once_when_rollup_is_missing() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    for ids in [1..9, 9..17] {
        write(&node, 1..41, ids, DAY_START_MS);
        node.store().flush().unwrap();
    }
    let resolution = RollupResolution {
        unit_ns: 60_000_000_000,
        needs_names: false,
        needs_durations: true,
        service: None,
    };
    assert_eq!(super::sampling::count_spans(&node, Some(&resolution)), (640, 0, 0));
    // Remove the roll-up of the second generation, as if an older version had written it.
    let core = &node.store().core;
    let generation = GenerationId { class: 0, window_ms: DAY_START_MS, number: 2 };
    let prefix = keys::tenant(generation, SHARD, &Tenant::default());
    let mut batch = core.rocks.batch();
    (0..3).for_each(|level| batch.delete(keys::DATA, &rollup::rollup_key(&prefix, 0, level)));
    core.rocks.write(batch, true).unwrap();
    assert_eq!(super::sampling::count_spans(&node, Some(&resolution)).0, 0);
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    node.store().flush().unwrap();
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert_eq!(super::sampling::count_spans(&node, Some(&resolution)), (640, 0, 0));
}

#[test]
fn pins_last_until_their_range_is_sampled() {
    let mut node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY_START_MS);
    node.store().flush().unwrap();
    let range_ms = (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1);
    let evaluated_through = node.store().last_change_seq(SHARD, range_ms).unwrap();
    let pin = DeletionSpec {
        start_ms: DAY_START_MS + 5,
        end_ms: DAY_START_MS + 60_000,
        pin_query: Some("{ status = error }".to_owned()),
        ..DeletionSpec::default()
    };
    node.delete(SHARD.0, &pin);
    assert_ne!(
        node.store().last_change_seq(SHARD, range_ms).unwrap(),
        evaluated_through,
        "a pin invalidates a sampling evaluation in progress"
    );
    let pins = |node: &TestNode, range_ms| node.store().pins(SHARD, &Tenant::default(), range_ms).unwrap();
    let expected = vec![((DAY_START_MS + 5, DAY_START_MS + 60_000), "{ status = error }".to_owned())];
    for _ in 0..2 {
        assert_eq!(pins(&node, range_ms), expected);
        assert_eq!(pins(&node, (DAY_START_MS + 60_001 + DAY_MS, LATER_MS)), []);
        assert_eq!(
            pins(&node, (DAY_START_MS + DAY_MS, LATER_MS)),
            expected,
            "a trace can extend beyond the pinned range"
        );
        assert_eq!(node.store().pins(SHARD, &Tenant::self_monitoring(), range_ms).unwrap(), []);
        assert_eq!(node.spans().len(), 30, "a pin hides nothing");
        node.store().flush().unwrap();
        assert_eq!(node.store().clean_tombstones(LATER_MS, &|_| true).unwrap().pending_deletes, 0);
        node.reopen();
    }
    sample(&node, range_ms);
    node.store().flush().unwrap();
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert_eq!(pins(&node, range_ms), expected, "pinned traces can continue in the next window");
    sample(&node, (DAY_START_MS + WINDOW_MS, DAY_START_MS + DAY_MS + WINDOW_MS - 1));
    node.store().flush().unwrap();
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert_eq!(pins(&node, range_ms), []);
    // A pin is kept even if its range has no data yet, because data may still arrive.
    let future_pin = DeletionSpec {
        start_ms: DAY_START_MS + 90 * WINDOW_MS,
        end_ms: DAY_START_MS + 91 * WINDOW_MS,
        ..pin
    };
    node.delete(SHARD.0, &future_pin);
    write(&node, 1..11, 1..4, DAY_START_MS + 100 * WINDOW_MS);
    node.store().flush().unwrap();
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert_eq!(pins(&node, (future_pin.start_ms, future_pin.end_ms)).len(), 1);
    node.store().clean_tombstones(future_pin.end_ms + 400 * 86_400_000, &|_| true).unwrap();
    assert_eq!(pins(&node, (future_pin.start_ms, future_pin.end_ms)), [], "the pin is outside retention");
}
