//! Tests of trace sampling. A dropped trace is hidden immediately, is reported as dropped in lookups by ID,
//! and is still counted in roll-ups.

use tricord_model::SamplingThreshold;
use tricord_model::time_units::MINUTE_MS;

use super::compaction::{DAY_START_MS, LATER_MS};
use super::*;
use crate::reader::traces::span_batches::TraceLocator;
use crate::tombstone;
use crate::tombstone::sampling::SamplingDecision;
use crate::traces::{BlockPredicate, RollupResolution, SpanBatch, SpanRollup};

pub(super) const SHARD: ShardId = ShardId(0);

/// Returns a span with a valid protobuf message and a name, which roll-ups require.
pub(super) fn named_span(trace: u8, id: u8, start_ms: i64) -> SpanRecord {
    let message =
        [&[1 << 3 | 2, 16][..], &[trace; 16], &[2 << 3 | 2, 8], &[id; 8], &[5 << 3 | 2, 1, b'a']].concat();
    SpanRecord { span: message.into(), ..span(trace, id, start_ms) }
}

pub(super) fn write(node: &TestNode, traces: std::ops::Range<u8>, ids: std::ops::Range<u8>, start_ms: i64) {
    let spans = traces.flat_map(|trace| {
        ids.clone().map(move |id| named_span(trace, id, start_ms + i64::from(trace) * 1000 + i64::from(id)))
    });
    node.write(SHARD.0, Batch { spans: spans.collect(), ..Batch::default() });
}

/// Returns a sampling decision that keeps the odd-numbered traces, each with a weight of 3.
fn keep_odd_traces() -> SamplingDecision {
    let weights = (0..=255u8).filter(|trace| trace % 2 == 1).map(|trace| (TraceId([trace; 16]), 3));
    SamplingDecision::new(SamplingThreshold::NONE, weights)
}

/// Samples a time range as the primary does. Spans that are still in memory count as late and are kept.
pub(super) fn sample(node: &TestNode, range_ms: (i64, i64)) {
    let store = node.store();
    let evaluated_through = store.last_change_seq(SHARD, range_ms).unwrap();
    let evaluation = (range_ms, evaluated_through);
    let validated =
        store.validate_sampling(SHARD, &Tenant::default(), evaluation, keep_odd_traces()).unwrap();
    append(node, validated.payload);
}

fn append(node: &TestNode, payload: bytes::Bytes) {
    let store = node.store();
    let seq = store.position(SHARD).seq.next();
    store
        .append(vec![WalEntry { shard: SHARD, seq, epoch: Epoch(1), payload }])
        .blocking_recv()
        .unwrap()
        .unwrap();
    store.commit(SHARD, seq);
}

fn due_ranges(node: &TestNode, before_ms: i64) -> BTreeMap<Tenant, (i64, i64)> {
    node.store().ranges_to_sample(SHARD, before_ms, &|_| true, &mut BTreeMap::new()).unwrap()
}

fn spans_per_trace(node: &TestNode) -> Vec<(u8, usize)> {
    let mut found: BTreeMap<u8, usize> = BTreeMap::new();
    node.spans().iter().for_each(|span| *found.entry(span.trace_id.0[0]).or_default() += 1);
    found.into_iter().collect()
}

/// Returns the number of spans counted from roll-ups, the number of spans read, and the total weight of the
/// spans read.
pub(super) fn count_spans(node: &TestNode, resolution: Option<&RollupResolution>) -> (u64, u64, u64) {
    let (mut rolled_up, mut read, mut weighted) = (0, 0, 0);
    let rollup_total = |rollup: &SpanRollup| -> u64 {
        rollup.groups.iter().flat_map(|group| &group.cells).map(|(_, spans)| spans).sum()
    };
    let predicate = BlockPredicate::default().with_rollups(resolution.cloned());
    let reader = node.reader();
    let visit = &mut |span_batch: SpanBatch<'_>, _: &TraceLocator<'_>| {
        match span_batch {
            SpanBatch::Rollup(rollup) => rolled_up += rollup_total(rollup),
            SpanBatch::Records(spans) => {
                (read, weighted) = (read + spans.len() as u64, weighted + spans.len() as u64)
            }
            SpanBatch::Block(block) => {
                read += block.rows().len() as u64;
                weighted += block.weights(block.rows())?.iter().sum::<u64>();
            }
        }
        Ok(ControlFlow::Continue(()))
    };
    reader.scan_span_batches((0, u64::MAX / 2), 0, &predicate, visit).unwrap();
    (rolled_up, read, weighted)
}

#[test]
fn dropped_traces_are_hidden_immediately_but_still_counted() {
    let mut node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    // Flush three windows of one day and some late spans, and leave other spans in memory.
    for window in 0..3 {
        write(&node, 1..41, 1..4, DAY_START_MS + window * WINDOW_MS);
        node.store().flush().unwrap();
    }
    write(&node, 1..11, 4..5, DAY_START_MS);
    node.store().flush().unwrap();
    write(&node, 41..51, 1..4, DAY_START_MS);
    let (all, resolution) = (
        3 * 120 + 10 + 30,
        RollupResolution {
            unit_ns: 60_000_000_000,
            needs_names: false,
            needs_durations: true,
            service: None,
        },
    );
    assert_eq!(spans_per_trace(&node).len(), 50);
    assert_eq!(due_ranges(&node, DAY_START_MS + 48 * WINDOW_MS - 1).len(), 0, "the day has not ended");
    let day = due_ranges(&node, DAY_START_MS + 48 * WINDOW_MS)[&Tenant::default()];
    assert_eq!(day, (DAY_START_MS, DAY_START_MS + 48 * WINDOW_MS - 1));

    sample(&node, day);
    let retained = spans_per_trace(&node);
    assert_eq!(retained.len(), 20 + 10);
    assert!(retained.iter().all(|(trace, spans)| {
        let late = usize::from(*trace < 11);
        if *trace < 41 { trace % 2 == 1 && *spans == 9 + late } else { *spans == 3 }
    }));
    let check = |node: &TestNode, stage: &str| {
        assert_eq!(spans_per_trace(node), retained, "{stage}");
        let is_dropped =
            |trace: u8| node.reader().is_sampled_out(&TraceId([trace; 16]), 0, u64::MAX / 2).unwrap();
        assert!(is_dropped(2) && !is_dropped(1) && !is_dropped(99), "{stage}");
        let spans: usize = retained.iter().map(|(_, spans)| spans).sum();
        assert_eq!(count_spans(node, None).1, spans as u64, "{stage}");
        assert!(due_ranges(node, LATER_MS).is_empty(), "{stage}");
    };
    check(&node, "after sampling");
    assert_eq!(count_spans(&node, None).2, 3 * 180 + 3 * 5 + 30, "late spans have a weight of 1");
    node.store().flush().unwrap();
    check(&node, "flushed");
    node.reopen();
    check(&node, "reopened");
    assert!(node.store().clean_tombstones(LATER_MS, &|_| true).unwrap().windows > 0);
    check(&node, "cleaned");
    let rolled_up = count_spans(&node, Some(&resolution));
    assert_eq!(rolled_up.0 + rolled_up.1, all, "{rolled_up:?}");
    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);
    check(&node, "compacted");
    assert_eq!(count_spans(&node, Some(&resolution)), (all, 0, 0), "roll-ups count dropped spans");
    node.reopen();
    check(&node, "reopened after compaction");

    // Spans that arrive after sampling are kept.
    write(&node, 2..3, 9..10, DAY_START_MS + MINUTE_MS);
    assert_eq!(spans_per_trace(&node).len(), 31);
    node.store().flush().unwrap();
    assert_eq!(spans_per_trace(&node).len(), 31);
    node.store = None;
    let report = crate::check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
}

#[test]
fn fully_dropped_generation_is_still_counted() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 2..3, 1..9, DAY_START_MS);
    node.store().flush().unwrap();
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    assert!(spans_per_trace(&node).is_empty());
    // Flush first, because cleanup applies only the entries up to the shard's base.
    node.store().flush().unwrap();
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    let resolution =
        RollupResolution { unit_ns: 60_000_000_000, needs_names: true, needs_durations: true, service: None };
    assert_eq!(count_spans(&node, Some(&resolution)), (8, 0, 0));
    assert!(node.reader().is_sampled_out(&TraceId([2; 16]), 0, u64::MAX / 2).unwrap());
}

#[test]
fn sampling_applies_to_unflushed_spans() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY_START_MS);
    append(
        &node,
        tombstone::sampling_payload(
            &Tenant::default(),
            (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1),
            &keep_odd_traces(),
        ),
    );
    let retained = vec![(1, 3), (3, 3), (5, 3), (7, 3), (9, 3)];
    assert_eq!(spans_per_trace(&node), retained);

    let resolution = RollupResolution {
        unit_ns: 60_000_000_000,
        needs_names: false,
        needs_durations: true,
        service: None,
    };
    assert_eq!(count_spans(&node, Some(&resolution)), (0, 30, 30), "counts include the dropped spans");

    // Spans after the sampling entry are kept, even if they are flushed together with the earlier spans.
    write(&node, 2..3, 9..10, DAY_START_MS);
    let all = [&[retained[0], (2, 1)], &retained[1..]].concat();
    assert_eq!(spans_per_trace(&node), all);
    node.store().flush().unwrap();
    assert_eq!(spans_per_trace(&node), all);
    assert_eq!(count_spans(&node, None).2, 15 * 3 + 1);
    assert!(node.store().clean_tombstones(LATER_MS, &|_| true).unwrap().windows > 0);
    assert_eq!((spans_per_trace(&node), count_spans(&node, None).2), (all, 15 * 3 + 1));
    let rolled_up = count_spans(&node, Some(&resolution));
    assert_eq!(rolled_up.0 + rolled_up.1, 31);
}

#[test]
fn flush_during_evaluation_cancels_sampling() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY_START_MS);
    node.store().flush().unwrap();
    let day = (DAY_START_MS, DAY_START_MS + 48 * WINDOW_MS - 1);
    let evaluated_through = node.store().last_change_seq(SHARD, day).unwrap();
    let validate = |evaluated_through| {
        node.store().validate_sampling(SHARD, &Tenant::default(), (day, evaluated_through), keep_odd_traces())
    };
    assert!(validate(evaluated_through).is_ok());
    write(&node, 11..12, 1..4, DAY_START_MS + WINDOW_MS);
    assert!(validate(evaluated_through).is_ok(), "spans in memory are kept and need no evaluation");
    node.store().flush().unwrap();
    assert!(matches!(validate(evaluated_through), Err(Error::Cancelled)));
}

#[test]
fn large_trace_is_found_by_id_after_cleanup() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    // Write a trace that spans several blocks, in two flushes and between small traces.
    let write_batch = |ids: std::ops::Range<u8>| {
        let large = ids.map(|id| {
            let text = [&[b'x'; 60_000][..], &[id]].concat();
            let message = [&[5 << 3 | 2, 0xe1, 0xd4, 3][..], &text].concat();
            SpanRecord { span: message.into(), ..span(3, id, DAY_START_MS + i64::from(id)) }
        });
        let small = (1..9).filter(|trace| *trace != 3).map(|trace| named_span(trace, 1, DAY_START_MS));
        node.write(SHARD.0, Batch { spans: large.chain(small).collect(), ..Batch::default() });
        node.store().flush().unwrap();
    };
    write_batch(1..80);
    write_batch(80..160);
    node.store().compact(LATER_MS, true, &|_| true).unwrap();
    let spans = |trace: u8| node.reader().trace(&TraceId([trace; 16]), 0, u64::MAX / 2).unwrap().len();
    assert_eq!((spans(3), spans(5)), (159, 1));
    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    for stage in ["after sampling", "after cleanup"] {
        assert_eq!([1, 2, 3, 5, 8].map(spans), [1, 0, 159, 1, 0], "{stage}");
        node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    }
}
