//! Tests of idempotent increment batches, and of the backlog of spans that must be counted for span metrics.

use tricord_model::{
    BatchWriter, IdempotencyKeys, ReceiptReader, ReceiptWriter, SeriesData, SpanLinkReceipt, SpansView,
};

use super::*;
use crate::traces::{PeriodOptions, SpanEntry, receipts};

/// Writes increments of one series, each given as a part hash and a value.
fn write(node: &TestNode, parts: &[(u64, f64)]) -> WriteCounts {
    write_at(node, NOW_MS, parts)
}

fn write_at(node: &TestNode, now_ms: i64, parts: &[(u64, f64)]) -> WriteCounts {
    let mut batch = BatchWriter::default();
    batch.push_idempotency_keys(&IdempotencyKeys {
        hashes: parts.iter().map(|(hash, _)| *hash).collect(),
        interval_ms: 10,
    });
    let samples: Vec<_> =
        (0..).zip(parts).map(|(part_index, (_, value))| Sample::float(part_index, *value)).collect();
    batch.push_series(labels("calls", 1).iter(), &SeriesData { samples: &samples, ..SeriesData::default() });
    let (batch, store, shard) = (batch.finish(), node.store(), ShardId(0));
    let batch = BatchView::read(&batch).unwrap();
    append(node, store.validate(shard, &Tenant::default(), batch, now_ms).unwrap())
}

fn append(node: &TestNode, validated: ValidatedBatch) -> WriteCounts {
    let (store, shard) = (node.store(), ShardId(0));
    if !validated.is_empty {
        let seq = store.position(shard).seq.next();
        let entry = WalEntry { shard, seq, epoch: Epoch(1), payload: validated.payload };
        store.append(vec![entry]).blocking_recv().unwrap().unwrap();
        store.commit(shard, seq);
    }
    validated.counts
}

#[test]
fn each_part_counts_once_in_any_batch() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    assert_eq!(write(&node, &[(1, 1.0), (2, 2.0)]).samples, 1);
    assert_eq!(write(&node, &[(2, 2.0), (3, 4.0)]).duplicates, 1);
    node.reopen();
    let retry = write(&node, &[(1, 1.0), (3, 4.0)]);
    assert_eq!((retry.samples, retry.duplicates), (0, 2));
    node.store().flush().unwrap();
    node.reopen();
    assert_eq!(write(&node, &[(3, 4.0), (4, 8.0)]).duplicates, 1);
    let found = floats(&node.all_samples()[&labels("calls", 1)]);
    assert_eq!(found, [(NOW_MS - 10, 0.0), (NOW_MS, 3.0), (NOW_MS + 1, 7.0), (NOW_MS + 2, 15.0)]);
}

#[test]
fn hash_of_a_resent_part_is_renewed() {
    let node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    let resent: u64 = 0x1234_5678_9abc_def0;
    write(&node, &[(resent, 1.0)]);
    assert_eq!(write(&node, &[(resent, 1.0), (2, 0.0)]).duplicates, 1);

    let entries = node.store().entries(ShardId(0), Seq(1), 1).unwrap().unwrap();
    assert!(entries[0].payload.windows(8).any(|bytes| bytes == resent.to_le_bytes()));
}

#[test]
fn idle_series_resumes_its_total_despite_retries() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    write(&node, &[(1, 1.0)]);
    node.store().flush().unwrap();
    node.reopen();
    let later = NOW_MS + 600_000;
    write_at(&node, later, &[(2, 2.0)]);
    node.reopen();
    assert_eq!(write_at(&node, later + 10, &[(2, 2.0)]).duplicates, 1);
    write_at(&node, later + 10, &[(2, 2.0), (3, 4.0)]);
    let expected = [
        (NOW_MS - 10, 0.0),
        (NOW_MS, 1.0),
        (later - 30, 1.0),
        (later - 20, 1.0),
        (later - 10, 1.0),
        (later, 3.0),
        (later + 10, 7.0),
    ];
    assert_eq!(floats(&node.all_samples()[&labels("calls", 1)]), expected);
}

#[test]
fn spans_stay_in_backlog_until_counted_and_retries_are_ignored() {
    let mut node = TestNode::with_config(|config| config.count_spans = true);
    let (shard, spans) = (ShardId(0), vec![span(1, 1, T0), span(2, 2, T0)]);
    node.store().store_epoch(shard, Epoch(1)).unwrap();
    let request = || Batch { spans: spans.clone(), ..Batch::default() };
    assert_eq!(node.write(0, request()).spans, 2);
    assert!(node.store().has_spans_to_count(shard));
    // After a flush and a restart, the spans are still in the backlog and a retry is still detected.
    node.store().flush().unwrap();
    node.reopen();
    let retry = node.write(0, request());
    assert_eq!((retry.spans, retry.duplicates), (0, 2));
    let options = PeriodOptions { has_edge_scopes: true, late_periods: 1, callees: vec![1, 2] };
    append(&node, node.store().span_period_end_entry(Seq(0), Epoch(1), options.clone()));
    let found = node.store().spans_to_count(shard, Seq(0), u64::MAX).unwrap();
    let [(Seq(1), SpanEntry::Spans(tenant, section)), (Seq(2), end)] = &found[..] else {
        panic!("{found:?}")
    };
    assert_eq!(*end, SpanEntry::PeriodEnd { epoch: Epoch(1), options });
    assert_eq!((tenant, SpansView::read(section).unwrap().count()), (&Tenant::default(), 2));
    // Each period end confirms the delivery of the earlier periods, so the backlog is empty after a few
    // periods.
    for seq in 2..6 {
        append(&node, node.store().span_period_end_entry(Seq(seq), Epoch(1), PeriodOptions::default()));
    }
    assert!(!node.store().has_spans_to_count(shard));
    node.store().flush().unwrap();
    node.reopen();
    assert!(!node.store().has_spans_to_count(shard));
    assert_eq!(node.spans().len(), 2);
}

#[test]
fn stored_spans_are_omitted_from_any_later_batch() {
    let mut node = TestNode::with_config(|config| config.count_spans = true);
    let check = |node: &TestNode, spans: &[SpanRecord], expected: (u64, u64)| {
        let counts = node.write(0, Batch { spans: spans.to_vec(), ..Batch::default() });
        assert_eq!((counts.spans, counts.duplicates), expected);
    };
    let first = span(1, 1, T0);
    check(&node, &[first.clone(), span(2, 1, T0)], (2, 0));
    check(&node, &[first.clone(), span(1, 2, T0)], (1, 1));

    // The query seals the buffer.
    assert_eq!(node.spans().len(), 3);
    check(&node, &[first.clone(), span(1, 3, T0)], (1, 1));

    node.store().flush().unwrap();
    node.reopen();
    let changed = SpanRecord { span: Bytes::from_static(b"changed"), ..first.clone() };
    check(&node, &[first.clone(), changed], (1, 1));
    check(&node, &[span(2, 1, T0), first.clone()], (0, 2));

    node.delete(0, &DeletionSpec::erasure(vec![first.trace_id]).unwrap());
    check(&node, &[first, span(2, 1, T0), span(3, 1, T0)], (2, 1));
}

fn receipt(sender: u8, start_ms: i64) -> SpanLinkReceipt<'static> {
    SpanLinkReceipt {
        producer_trace_id: TraceId([sender; 16]),
        producer_span_id: [sender; 8],
        trace_id: TraceId([200; 16]),
        span_id: [7; 8],
        start_ns: start_ms as u64 * 1_000_000,
        end_ns: start_ms as u64 * 1_000_000 + 5,
        weight: 3,
        failed: sender == 2,
        service: if sender == 3 { "other" } else { "mail" }.into(),
        namespace: if sender == 2 { "shop" } else { "" }.into(),
        environment: if sender == 1 { "" } else { "staging" }.into(),
    }
}

#[test]
fn receipts_stay_in_backlog_until_counted() {
    let sent = [receipt(1, T0), receipt(2, T0), receipt(3, T0), receipt(4, NOW_MS + 86_400_000)];
    let mut writer = ReceiptWriter::default();
    sent.iter().for_each(|receipt| writer.push(receipt));
    let mut batch = BatchWriter::default();
    batch.push_receipts(&writer);
    let batch = batch.finish();
    for counts_spans in [true, false] {
        let mut node = TestNode::with_config(|config| config.count_spans = counts_spans);
        node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
        for _ in 0..2 {
            let view = BatchView::read(&batch).unwrap();
            let validated = node.store().validate(ShardId(0), &Tenant::default(), view, NOW_MS).unwrap();
            assert_eq!(append(&node, validated), WriteCounts::default());
            node.reopen();
            node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
        }
        let found = node.store().spans_to_count(ShardId(0), Seq(0), u64::MAX).unwrap();
        let sections = found.iter().map(|(_, entry)| match entry {
            SpanEntry::Spans(_, section) => receipts(section),
            SpanEntry::PeriodEnd { .. } => panic!("unexpected period end"),
        });
        let found: Vec<_> = sections.flat_map(ReceiptReader::new).map(Result::unwrap).collect();
        // The last receipt is too far in the future and is rejected, as its span would be.
        assert_eq!(found, sent[..if counts_spans { 3 } else { 0 }]);
        assert!(node.spans().is_empty());
    }
}

#[test]
fn spans_of_a_fenced_shard_are_not_counted() {
    let (node, shard) = (TestNode::with_config(|config| config.count_spans = true), ShardId(0));
    node.write(0, Batch { spans: vec![span(1, 1, T0)], ..Batch::default() });
    node.store().commit(shard, node.store().position(shard).seq);
    let backlog = || {
        (node.store().has_spans_to_count(shard), node.store().spans_to_count(shard, Seq(0), 1).unwrap().len())
    };
    assert_eq!(backlog(), (true, 1));
    node.store().core.find(shard).unwrap().state.write().corruption =
        Some(Error::corrupt("a bit has flipped"));
    assert_eq!(backlog(), (false, 0));
}

#[test]
fn self_monitoring_spans_are_not_counted() {
    let node = TestNode::with_config(|config| config.count_spans = true);
    node.write_as(&Tenant::self_monitoring(), 0, Batch { spans: vec![span(1, 1, T0)], ..Batch::default() });
    assert!(!node.store().has_spans_to_count(ShardId(0)));
}
