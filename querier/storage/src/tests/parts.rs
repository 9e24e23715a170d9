//! Tests of idempotent increment batches, and of the backlog of spans that must be counted for span metrics.

use tricord_model::{BatchWriter, Parts, Receipt, Receipts, ReceiptsWriter, SeriesData, SpansView};

use super::*;
use crate::traces::{SpanEntry, receipts};

/// Writes increments of one series, each given as a part hash and a value.
fn write(node: &Node, parts: &[(u64, f64)]) -> Counts {
    write_at(node, NOW, parts)
}

fn write_at(node: &Node, now_ms: i64, parts: &[(u64, f64)]) -> Counts {
    let mut batch = BatchWriter::default();
    batch.parts(&Parts { hashes: parts.iter().map(|(hash, _)| *hash).collect(), over_ms: 10 });
    let samples: Vec<_> = (0..).zip(parts).map(|(at, (_, value))| Sample::float(at, *value)).collect();
    batch.series(
        labels("calls", 1).iter(),
        &SeriesData { samples: &samples, delta: true, ..SeriesData::default() },
    );
    let (batch, store, shard) = (batch.finish(), node.store(), ShardId(0));
    let batch = BatchView::read(&batch).unwrap();
    append(node, store.validate(shard, &Tenant::default(), batch, now_ms).unwrap())
}

fn append(node: &Node, validated: Validated) -> Counts {
    let (store, shard) = (node.store(), ShardId(0));
    if !validated.is_empty {
        let seq = store.position(shard).seq.next();
        let entry = Entry { shard, seq, epoch: Epoch(1), payload: validated.payload };
        store.append(vec![entry]).blocking_recv().unwrap().unwrap();
        store.commit(shard, seq);
    }
    validated.counts
}

#[test]
fn each_part_counts_once_whatever_comes_with_it() {
    let mut node = Node::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    assert_eq!(write(&node, &[(1, 1.0), (2, 2.0)]).samples, 1);
    assert_eq!(write(&node, &[(2, 2.0), (3, 4.0)]).duplicates, 1);
    node.reopen();
    let again = write(&node, &[(1, 1.0), (3, 4.0)]);
    assert_eq!((again.samples, again.duplicates), (0, 2));
    node.store().flush().unwrap();
    node.reopen();
    assert_eq!(write(&node, &[(3, 4.0), (4, 8.0)]).duplicates, 1);
    let found = floats(&node.all()[&labels("calls", 1)]);
    assert_eq!(found, [(NOW - 10, 0.0), (NOW, 3.0), (NOW + 1, 7.0), (NOW + 2, 15.0)]);
}

#[test]
fn a_series_that_has_rested_goes_on_with_its_total_whatever_is_repeated() {
    let mut node = Node::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    write(&node, &[(1, 1.0)]);
    node.store().flush().unwrap();
    node.reopen();
    let later = NOW + 600_000;
    write_at(&node, later, &[(2, 2.0)]);
    node.reopen();
    assert_eq!(write_at(&node, later + 10, &[(2, 2.0)]).duplicates, 1);
    write_at(&node, later + 10, &[(2, 2.0), (3, 4.0)]);
    let expected = [
        (NOW - 10, 0.0),
        (NOW, 1.0),
        (later - 30, 1.0),
        (later - 20, 1.0),
        (later - 10, 1.0),
        (later, 3.0),
        (later + 10, 7.0),
    ];
    assert_eq!(floats(&node.all()[&labels("calls", 1)]), expected);
}

#[test]
fn spans_are_kept_until_they_are_counted_and_repeated_requests_are_not_taken() {
    let mut node = Node::with(|config| config.count_spans = true);
    let (shard, spans) = (ShardId(0), vec![span(1, 1, T0), span(2, 2, T0)]);
    node.store().store_epoch(shard, Epoch(1)).unwrap();
    let request = || Batch { spans: spans.clone(), ..Batch::default() };
    assert_eq!(node.write(0, request()).spans, 2);
    assert!(node.store().has_spans_to_count(shard));
    // After a flush and a restart, the spans are still in the backlog and a retry is still detected.
    node.store().flush().unwrap();
    node.reopen();
    let repeated = node.write(0, request());
    assert_eq!((repeated.spans, repeated.duplicates), (0, 2));
    append(&node, node.store().span_period_end(Seq(0)));
    let found = node.store().spans_to_count(shard, Seq(0), u64::MAX).unwrap();
    let [(Seq(1), SpanEntry::Spans(tenant, section)), (Seq(2), SpanEntry::End(Epoch(1)))] = &found[..] else {
        panic!("{found:?}")
    };
    assert_eq!((tenant, SpansView::read(section).unwrap().count()), (&Tenant::default(), 2));
    // Each period end confirms the delivery of the earlier periods, so the backlog is empty after a few
    // periods.
    for seq in 2..6 {
        append(&node, node.store().span_period_end(Seq(seq)));
    }
    assert!(!node.store().has_spans_to_count(shard));
    node.store().flush().unwrap();
    node.reopen();
    assert!(!node.store().has_spans_to_count(shard));
    assert_eq!(node.spans().len(), 2);
}

fn receipt(sender: u8, start_ms: i64) -> Receipt<'static> {
    Receipt {
        sender_trace: TraceId([sender; 16]),
        sender: [sender; 8],
        trace_id: TraceId([200; 16]),
        span_id: [7; 8],
        start_ns: start_ms as u64 * 1_000_000,
        end_ns: start_ms as u64 * 1_000_000 + 5,
        weight: 3,
        failed: sender == 2,
        service: if sender == 3 { "other" } else { "mail" }.into(),
    }
}

#[test]
fn receipts_are_kept_until_they_are_counted() {
    let sent = [receipt(1, T0), receipt(2, T0), receipt(3, T0), receipt(4, NOW + 86_400_000)];
    let mut to = ReceiptsWriter::default();
    sent.iter().for_each(|receipt| to.push(receipt));
    let mut batch = BatchWriter::default();
    batch.receipts(&to);
    let batch = batch.finish();
    for counts_spans in [true, false] {
        let mut node = Node::with(|config| config.count_spans = counts_spans);
        node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
        for _ in 0..2 {
            let view = BatchView::read(&batch).unwrap();
            let validated = node.store().validate(ShardId(0), &Tenant::default(), view, NOW).unwrap();
            assert_eq!(append(&node, validated), Counts::default());
            node.reopen();
            node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
        }
        let found = node.store().spans_to_count(ShardId(0), Seq(0), u64::MAX).unwrap();
        let sections = found.iter().map(|(_, entry)| match entry {
            SpanEntry::Spans(_, section) => receipts(section),
            SpanEntry::End(_) => panic!("a period was ended"),
        });
        let found: Vec<_> = sections.flat_map(Receipts::new).map(Result::unwrap).collect();
        // The last receipt is too far in the future and is rejected, as its span would be.
        assert_eq!(found, sent[..if counts_spans { 3 } else { 0 }]);
        assert!(node.spans().is_empty());
    }
}

#[test]
fn spans_of_a_fenced_shard_are_not_counted() {
    let (node, shard) = (Node::with(|config| config.count_spans = true), ShardId(0));
    node.write(0, Batch { spans: vec![span(1, 1, T0)], ..Batch::default() });
    node.store().commit(shard, node.store().position(shard).seq);
    let waiting = || {
        (node.store().has_spans_to_count(shard), node.store().spans_to_count(shard, Seq(0), 1).unwrap().len())
    };
    assert_eq!(waiting(), (true, 1));
    node.store().core.find(shard).unwrap().state.write().damage = Some(Error::corrupt("a bit has flipped"));
    assert_eq!(waiting(), (false, 0));
}

#[test]
fn own_spans_are_not_counted() {
    let node = Node::with(|config| config.count_spans = true);
    node.write_as(&Tenant::own(), 0, Batch { spans: vec![span(1, 1, T0)], ..Batch::default() });
    assert!(!node.store().has_spans_to_count(ShardId(0)));
}
