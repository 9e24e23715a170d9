//! Tests of trace sampling. A dropped trace is hidden immediately, is reported as dropped in lookups by ID,
//! and is still counted in roll-ups.

use tricord_model::Threshold;

use super::merges::{DAY, LATER};
use super::*;
use crate::metrics::deletes;
use crate::traces::{Beside, Detail, Rollup, Sampled, SpanPart, Wanted};

pub(super) const SHARD: ShardId = ShardId(0);
const MINUTE_MS: i64 = 60_000;

/// Returns a span with a valid protobuf message and a name, which roll-ups require.
pub(super) fn named(trace: u8, id: u8, start_ms: i64) -> SpanRecord {
    let message =
        [&[1 << 3 | 2, 16][..], &[trace; 16], &[2 << 3 | 2, 8], &[id; 8], &[5 << 3 | 2, 1, b'a']].concat();
    SpanRecord { span: message.into(), ..span(trace, id, start_ms) }
}

pub(super) fn write(node: &Node, traces: std::ops::Range<u8>, ids: std::ops::Range<u8>, start_ms: i64) {
    let spans = traces.flat_map(|trace| {
        ids.clone().map(move |id| named(trace, id, start_ms + i64::from(trace) * 1000 + i64::from(id)))
    });
    node.write(SHARD.0, Batch { spans: spans.collect(), ..Batch::default() });
}

/// Returns a sampling decision that keeps the odd-numbered traces, each with a weight of 3.
fn odd() -> Sampled {
    let kept = (0..=255u8).filter(|trace| trace % 2 == 1).map(|trace| (TraceId([trace; 16]), 3));
    Sampled::new(Threshold::NONE, kept)
}

/// Samples a time range as the primary does. Spans that are still in memory count as late and are kept.
pub(super) fn sample(node: &Node, range_ms: (i64, i64)) {
    let store = node.store();
    let judged = store.written_through(SHARD, range_ms).unwrap();
    let time = (range_ms, judged);
    let validated = store.validate_sampling(SHARD, &Tenant::default(), time, odd()).unwrap();
    append(node, validated.payload);
}

fn append(node: &Node, payload: bytes::Bytes) {
    let store = node.store();
    let seq = store.position(SHARD).seq.next();
    store
        .append(vec![Entry { shard: SHARD, seq, epoch: Epoch(1), payload }])
        .blocking_recv()
        .unwrap()
        .unwrap();
    store.commit(SHARD, seq);
}

fn due(node: &Node, before_ms: i64) -> BTreeMap<Tenant, (i64, i64)> {
    node.store().to_sample(SHARD, before_ms, &|_| true, &mut BTreeMap::new()).unwrap()
}

fn traces(node: &Node) -> Vec<(u8, usize)> {
    let mut found: BTreeMap<u8, usize> = BTreeMap::new();
    node.spans().iter().for_each(|span| *found.entry(span.trace_id.0[0]).or_default() += 1);
    found.into_iter().collect()
}

/// Returns the number of spans counted from roll-ups, the number of spans read, and the total weight of the
/// spans read.
pub(super) fn counted(node: &Node, detail: Option<&Detail>) -> (u64, u64, u64) {
    let (mut rolled_up, mut read, mut stand_for) = (0, 0, 0);
    let of = |rollup: &Rollup| -> u64 {
        rollup.groups.iter().flat_map(|group| &group.cells).map(|(_, spans)| spans).sum()
    };
    let wanted = Wanted::default().or_rollups(detail.cloned());
    let reader = node.reader();
    let visit = &mut |part: SpanPart<'_>, _: &Beside<'_>| {
        match part {
            SpanPart::Rollup(rollup) => rolled_up += of(rollup),
            SpanPart::Records(spans) => {
                (read, stand_for) = (read + spans.len() as u64, stand_for + spans.len() as u64)
            }
            SpanPart::Block(block) => {
                read += block.rows() as u64;
                let counts = block.counts().map_or_else(|| vec![1; block.traces().len()], <[u32]>::to_vec);
                let rows = block.traces().iter().map(|(_, rows)| rows.len() as u64);
                stand_for += rows.zip(counts).map(|(rows, count)| rows * u64::from(count)).sum::<u64>();
            }
        }
        Ok(ControlFlow::Continue(()))
    };
    reader.span_parts((0, u64::MAX / 2), 0, &wanted, visit).unwrap();
    (rolled_up, read, stand_for)
}

#[test]
fn what_is_left_out_is_gone_at_once_and_counted_still() {
    let mut node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    // Flush three windows of one day and some late spans, and leave other spans in memory.
    for window in 0..3 {
        write(&node, 1..41, 1..4, DAY + window * WINDOW);
        node.store().flush().unwrap();
    }
    write(&node, 1..11, 4..5, DAY);
    node.store().flush().unwrap();
    write(&node, 41..51, 1..4, DAY);
    let (all, detail) = (3 * 120 + 10 + 30, Detail { unit_ns: 60_000_000_000, names: false, service: None });
    assert_eq!(traces(&node).len(), 50);
    assert_eq!(due(&node, DAY + 48 * WINDOW - 1).len(), 0, "the day is not over");
    let day = due(&node, DAY + 48 * WINDOW)[&Tenant::default()];
    assert_eq!(day, (DAY, DAY + 48 * WINDOW - 1));

    sample(&node, day);
    let kept = traces(&node);
    assert_eq!(kept.len(), 20 + 10);
    assert!(kept.iter().all(|(trace, spans)| {
        let late = usize::from(*trace < 11);
        if *trace < 41 { trace % 2 == 1 && *spans == 9 + late } else { *spans == 3 }
    }));
    let check = |node: &Node, when: &str| {
        assert_eq!(traces(node), kept, "{when}");
        let is_left_out =
            |trace: u8| node.reader().is_left_out(&TraceId([trace; 16]), 0, u64::MAX / 2).unwrap();
        assert!(is_left_out(2) && !is_left_out(1) && !is_left_out(99), "{when}");
        let spans: usize = kept.iter().map(|(_, spans)| spans).sum();
        assert_eq!(counted(node, None).1, spans as u64, "{when}");
        assert!(due(node, LATER).is_empty(), "{when}");
    };
    check(&node, "at once");
    assert_eq!(counted(&node, None).2, 3 * 180 + 3 * 5 + 30, "what has come late stands for itself");
    node.store().flush().unwrap();
    check(&node, "written out");
    node.reopen();
    check(&node, "opened again");
    assert!(node.store().clean(LATER, &|_| true).unwrap().windows > 0);
    check(&node, "carried out");
    let rolled_up = counted(&node, Some(&detail));
    assert_eq!(rolled_up.0 + rolled_up.1, all, "{rolled_up:?}");
    assert!(node.store().merge(LATER, true, &|_| true).unwrap().windows > 0);
    check(&node, "merged");
    assert_eq!(counted(&node, Some(&detail)), (all, 0, 0), "roll-ups count what is left out");
    node.reopen();
    check(&node, "opened once more");

    // Spans that arrive after sampling are kept.
    write(&node, 2..3, 9..10, DAY + MINUTE_MS);
    assert_eq!(traces(&node).len(), 31);
    node.store().flush().unwrap();
    assert_eq!(traces(&node).len(), 31);
    node.store = None;
    let report = crate::check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
}

#[test]
fn a_generation_of_which_all_is_left_out_counts_still() {
    let node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 2..3, 1..9, DAY);
    node.store().flush().unwrap();
    sample(&node, (DAY, DAY + WINDOW - 1));
    assert!(traces(&node).is_empty());
    // Flush first, because cleanup applies only the entries up to the shard's base.
    node.store().flush().unwrap();
    node.store().clean(LATER, &|_| true).unwrap();
    let detail = Detail { unit_ns: 60_000_000_000, names: true, service: None };
    assert_eq!(counted(&node, Some(&detail)), (8, 0, 0));
    assert!(node.reader().is_left_out(&TraceId([2; 16]), 0, u64::MAX / 2).unwrap());
}

#[test]
fn a_replica_that_has_it_all_in_memory_samples_the_same() {
    let node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY);
    append(&node, deletes::sampling(&Tenant::default(), (DAY, DAY + WINDOW - 1), &odd()));
    let kept = vec![(1, 3), (3, 3), (5, 3), (7, 3), (9, 3)];
    assert_eq!(traces(&node), kept);
    // Spans after the sampling entry are kept, even if they are flushed together with the earlier spans.
    write(&node, 2..3, 9..10, DAY);
    let all = [&[kept[0], (2, 1)], &kept[1..]].concat();
    assert_eq!(traces(&node), all);
    node.store().flush().unwrap();
    assert_eq!(traces(&node), all);
    assert_eq!(counted(&node, None).2, 15 * 3 + 1);
    assert!(node.store().clean(LATER, &|_| true).unwrap().windows > 0);
    assert_eq!((traces(&node), counted(&node, None).2), (all, 15 * 3 + 1));
    let rolled_up = counted(&node, Some(&Detail { unit_ns: 60_000_000_000, names: false, service: None }));
    assert_eq!(rolled_up.0 + rolled_up.1, 31);
}

#[test]
fn what_was_written_out_meanwhile_is_looked_at_again() {
    let node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY);
    node.store().flush().unwrap();
    let day = (DAY, DAY + 48 * WINDOW - 1);
    let judged = node.store().written_through(SHARD, day).unwrap();
    let validate = |judged| node.store().validate_sampling(SHARD, &Tenant::default(), (day, judged), odd());
    assert!(validate(judged).is_ok());
    write(&node, 11..12, 1..4, DAY + WINDOW);
    assert!(validate(judged).is_ok(), "it is in memory, and stays");
    node.store().flush().unwrap();
    assert!(matches!(validate(judged), Err(Error::Cancelled)));
}

#[test]
fn a_large_trace_is_found_by_its_id_after_cleaning() {
    let node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    // Write a trace that spans several blocks, in two flushes and between small traces.
    let part = |ids: std::ops::Range<u8>| {
        let large = ids.map(|id| {
            let text = [&[b'x'; 60_000][..], &[id]].concat();
            let message = [&[5 << 3 | 2, 0xe1, 0xd4, 3][..], &text].concat();
            SpanRecord { span: message.into(), ..span(3, id, DAY + i64::from(id)) }
        });
        let small = (1..9).filter(|trace| *trace != 3).map(|trace| named(trace, 1, DAY));
        node.write(SHARD.0, Batch { spans: large.chain(small).collect(), ..Batch::default() });
        node.store().flush().unwrap();
    };
    part(1..80);
    part(80..160);
    node.store().merge(LATER, true, &|_| true).unwrap();
    let spans = |trace: u8| node.reader().trace(&TraceId([trace; 16]), 0, u64::MAX / 2).unwrap().len();
    assert_eq!((spans(3), spans(5)), (159, 1));
    sample(&node, (DAY, DAY + WINDOW - 1));
    for when in ["at once", "after cleaning"] {
        assert_eq!([1, 2, 3, 5, 8].map(spans), [1, 0, 159, 1, 0], "{when}");
        node.store().clean(LATER, &|_| true).unwrap();
    }
}
