//! Tests of the separate storage of error spans, missing roll-ups, and trace pins.

use super::merges::{DAY, LATER};
use super::sampling::{SHARD, named, sample, write};
use super::*;
use crate::traces::{Beside, Detail, SpanPart, Wanted, rollup};
use crate::window::keys::{self, Generation};

const HOUR: i64 = 3_600_000;

/// Returns a span with an error status.
fn failing(trace: u8, id: u8, start_ms: i64) -> SpanRecord {
    let span = named(trace, id, start_ms);
    SpanRecord { span: [&span.span[..], &[15 << 3 | 2, 2, 3 << 3, 2]].concat().into(), ..span }
}

/// Writes traces of four spans. Each trace whose number is a multiple of `one_in` has one error span.
fn some_fail(node: &Node, traces: std::ops::Range<u8>, one_in: u8, start_ms: i64) {
    let span = |trace: u8, id: u8| match trace.is_multiple_of(one_in) && id == 2 {
        true => failing(trace, id, start_ms),
        false => named(trace, id, start_ms),
    };
    let spans = traces.flat_map(|trace| (1..5).map(move |id| (trace, id)));
    let spans = spans.map(|(trace, id)| span(trace, id)).collect();
    node.write(SHARD.0, Batch { spans, ..Batch::default() });
}

/// Runs a query for error spans. Returns the number of spans read, and the trace number of each error span.
fn read(node: &Node) -> (usize, Vec<u8>) {
    let (mut count, mut failed) = (0, Vec::new());
    let visit = &mut |part: SpanPart<'_>, _: &Beside<'_>| {
        let mut spans = Vec::new();
        match part {
            SpanPart::Records(records) => spans.extend_from_slice(records),
            SpanPart::Block(mut block) => block.spans(0..block.rows(), &mut spans)?,
            SpanPart::Rollup(_) => {}
        }
        count += spans.len();
        let fails = |span: &&SpanRecord| span.span.ends_with(&[3 << 3, 2]);
        failed.extend(spans.iter().filter(fails).map(|span| span.trace_id.0[0]));
        Ok(ControlFlow::Continue(()))
    };
    node.reader().span_parts((0, u64::MAX / 2), 0, &Wanted::default().only_failed(true), visit).unwrap();
    failed.sort_unstable();
    (count, failed)
}

#[test]
fn failed_spans_are_read_alone() {
    let mut node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    some_fail(&node, 1..101, 25, DAY);
    let failed = vec![25, 50, 75, 100];
    assert_eq!(read(&node), (400, failed.clone()), "in memory they lie with the others");
    node.store().flush().unwrap();
    assert_eq!(read(&node), (4, failed.clone()));
    // Add a window without errors and a window with many.
    some_fail(&node, 101..121, 121, DAY + WINDOW);
    (0..300).for_each(|late_ms| some_fail(&node, 121..125, 1, DAY + 2 * WINDOW + late_ms));
    node.store().flush().unwrap();
    let all = [failed, (0..1200).map(|at| 121 + (at / 300) as u8).collect()].concat();
    for when in ["written out", "merged", "opened again"] {
        assert_eq!(read(&node), (4 + 4800, all.clone()), "{when}");
        match when {
            "written out" => drop(node.store().merge(LATER, true, &|_| true).unwrap()),
            _ => node.reopen(),
        }
    }
    sample(&node, (DAY, DAY + WINDOW - 1));
    let left = [&[25, 75], &all[4..]].concat();
    for when in ["left out", "cleaned"] {
        assert_eq!(read(&node), (2 + 4800, left.clone()), "{when}");
        node.store().clean(LATER, &|_| true).unwrap();
    }
    // Add late spans without errors to a window that has error spans.
    some_fail(&node, 1..11, 11, DAY);
    node.store().flush().unwrap();
    assert_eq!(read(&node), (2 + 4800, left));
}

#[test]
fn a_span_counts_once_where_a_roll_up_is_missing() {
    let node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    for ids in [1..9, 9..17] {
        write(&node, 1..41, ids, DAY);
        node.store().flush().unwrap();
    }
    let detail = Detail { unit_ns: 60_000_000_000, names: false, service: None };
    assert_eq!(super::sampling::counted(&node, Some(&detail)), (640, 0, 0));
    // Remove the roll-up of the second generation, as if an older version had written it.
    let core = &node.store().core;
    let of = Generation { class: 0, window_ms: DAY, number: 2 };
    let prefix = keys::tenant(of, SHARD, &Tenant::default());
    let mut batch = core.rocks.batch();
    (0..3).for_each(|level| batch.delete(keys::DATA, &rollup::key(&prefix, 0, level)));
    core.rocks.write(batch, true).unwrap();
    assert_eq!(super::sampling::counted(&node, Some(&detail)).0, 0);
    sample(&node, (DAY, DAY + WINDOW - 1));
    node.store().flush().unwrap();
    node.store().clean(LATER, &|_| true).unwrap();
    assert_eq!(super::sampling::counted(&node, Some(&detail)), (640, 0, 0));
}

#[test]
fn pins_stay_until_their_time_is_sampled() {
    let mut node = Node::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write(&node, 1..11, 1..4, DAY);
    node.store().flush().unwrap();
    let time = (DAY, DAY + WINDOW - 1);
    let judged = node.store().written_through(SHARD, time).unwrap();
    let pin = Deletion {
        start_ms: DAY + 5,
        end_ms: DAY + 60_000,
        pins: Some("{ status = error }".to_owned()),
        ..Deletion::default()
    };
    node.delete(SHARD.0, &pin);
    assert_ne!(node.store().written_through(SHARD, time).unwrap(), judged, "what was judged is judged again");
    let pins = |node: &Node, time| node.store().pins(SHARD, &Tenant::default(), time).unwrap();
    let expected = vec![((DAY + 5, DAY + 60_000), "{ status = error }".to_owned())];
    for _ in 0..2 {
        assert_eq!(pins(&node, time), expected);
        assert_eq!(pins(&node, (DAY + 60_001 + HOUR, LATER)), []);
        assert_eq!(pins(&node, (DAY + HOUR, LATER)), expected, "a trace may go on for some time");
        assert_eq!(node.store().pins(SHARD, &Tenant::own(), time).unwrap(), []);
        assert_eq!(node.spans().len(), 30, "it hides nothing");
        node.store().flush().unwrap();
        assert_eq!(node.store().clean(LATER, &|_| true).unwrap().left, 0);
        node.reopen();
    }
    sample(&node, time);
    node.store().flush().unwrap();
    node.store().clean(LATER, &|_| true).unwrap();
    assert_eq!(pins(&node, time), expected, "traces of it may go on in the next window");
    sample(&node, (DAY + WINDOW, DAY + 4 * WINDOW - 1));
    node.store().flush().unwrap();
    node.store().clean(LATER, &|_| true).unwrap();
    assert_eq!(pins(&node, time), []);
    // A pin is kept even if its range has no data yet, because data may still arrive.
    let early = Deletion { start_ms: DAY + 90 * WINDOW, end_ms: DAY + 91 * WINDOW, ..pin };
    node.delete(SHARD.0, &early);
    write(&node, 1..11, 1..4, DAY + 100 * WINDOW);
    node.store().flush().unwrap();
    node.store().clean(LATER, &|_| true).unwrap();
    assert_eq!(pins(&node, (early.start_ms, early.end_ms)).len(), 1);
    node.store().clean(early.end_ms + 400 * 86_400_000, &|_| true).unwrap();
    assert_eq!(pins(&node, (early.start_ms, early.end_ms)), [], "it is past retention");
}
