//! Tests that written data can be read from memory, from disk, from both, and after a restart.

use std::sync::Arc;

use tricord_model::{
    Exemplar, FloatHistogram, MatchOp, MetricKind, MetricMetadata, STALE_NAN, SampleValue, is_stale,
};

use super::*;

fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher::new(name, op, value).unwrap()
}

#[test]
fn samples_round_trip_through_memory_and_disk() {
    let mut node = TestNode::new();
    node.write(
        0,
        batch(vec![series("up", 1, &[(T0, 1.0), (T0 + 15_000, -0.0)]), series("up", 2, &[(T0, 0.1)])]),
    );
    node.write(1, batch(vec![series("up", 3, &[(T0 + 5, STALE_NAN)])]));
    let before = node.select(&[]);
    assert_eq!(before.len(), 3);
    assert!(is_stale(before[2].1.floats[0]));
    let bits = |found: &[(Labels, SeriesPoints)]| -> Vec<Vec<u64>> {
        found.iter().map(|(_, points)| points.floats.iter().map(|v| v.to_bits()).collect()).collect()
    };
    let report = node.store().flush().unwrap();
    assert_eq!((report.windows, report.samples, report.uncommitted), (1, 4, 0));
    assert_eq!(bits(&node.select(&[])), bits(&before));
    node.reopen();
    assert_eq!(bits(&node.select(&[])), bits(&before));
    // Later samples in the same window are merged with those on disk.
    node.write(0, batch(vec![series("up", 1, &[(T0 + 30_000, 3.0)])]));
    let found = node.select(&[Matcher::equal("instance", "1")]);
    assert_eq!(found[0].1.t_ms, [T0, T0 + 15_000, T0 + 30_000]);
    node.store().flush().unwrap();
    assert_eq!(node.select(&[Matcher::equal("instance", "1")]), found);
}

#[test]
fn first_value_for_timestamp_wins() {
    let mut node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0), (T0, 2.0)])]));
    node.write(0, batch(vec![series("a", 1, &[(T0, 3.0)])]));
    assert_eq!(floats(&node.all_samples()[&labels("a", 1)]), [(T0, 1.0)]);
    node.store().flush().unwrap();
    assert_eq!(node.store().stats().duplicate_samples, 2);
    node.write(0, batch(vec![series("a", 1, &[(T0, 4.0), (T0 + 1, 5.0)])]));
    assert_eq!(floats(&node.all_samples()[&labels("a", 1)]), [(T0, 1.0), (T0 + 1, 5.0)]);
    node.store().flush().unwrap();
    node.reopen();
    assert_eq!(floats(&node.all_samples()[&labels("a", 1)]), [(T0, 1.0), (T0 + 1, 5.0)]);
}

#[test]
fn only_many_metadata_changes_are_written_before_a_flush() {
    for (families, expected_pending_rows) in [(1, 2), (2_000, 0)] {
        let mut node = TestNode::new();
        let family = |number: usize| (format!("family_{number}"), MetricMetadata::default());
        let metadata = (0..families).map(family).collect();
        node.write(0, Batch { metadata, ..batch(vec![series("x", 1, &[(T0, 1.0)])]) });

        let core = &node.store().core;
        let handles = [core.shards.find(ShardId(0)).unwrap()];
        core.state_rows.write_rows(core.wal().unwrap(), &handles).unwrap();
        assert_eq!(handles[0].state.read().pending_rows.rows_through(Seq(1)).count(), expected_pending_rows);

        drop(handles);
        node.reopen();
        assert_eq!(node.reader().metadata("", 0).unwrap().len(), families);
    }
}

#[test]
fn preserves_histograms_exemplars_and_metadata() {
    let mut node = TestNode::new();
    let histogram = Arc::new(FloatHistogram {
        count: 3.0,
        sum: 0.1,
        positive_buckets: vec![],
        ..FloatHistogram::default()
    });
    let samples = vec![
        Sample { t_ms: T0, start_ms: T0 - 5, value: SampleValue::Histogram(histogram) },
        Sample {
            t_ms: T0 + 1,
            start_ms: T0 - 5,
            value: SampleValue::Float(f64::from_bits(0x7ff8_dead_beef_0001)),
        },
        Sample::float(T0 + 2, 1e-300),
    ];
    let exemplar = |t_ms| Exemplar { labels: Labels::from_pairs([("trace_id", "abc")]), t_ms, value: 0.25 };
    let metadata = MetricMetadata { kind: MetricKind::Counter, unit: "s".into(), help: "h".into() };
    let mut written = series("x", 1, &[]);
    written.samples = samples.clone();
    written.exemplars = vec![exemplar(T0 + 1), exemplar(T0), exemplar(T0)];
    let full_batch =
        Batch { series: vec![written], metadata: vec![("x".into(), metadata.clone())], spans: vec![] };
    let counts = node.write(0, full_batch);
    assert_eq!((counts.samples, counts.histograms, counts.exemplars), (2, 1, 3));
    for _ in 0..2 {
        let found = node.all_samples();
        let found = &found[&labels("x", 1)];
        assert_eq!((&found[0], &found[2], found[1].start_ms), (&samples[0], &samples[2], T0 - 5));
        assert!(matches!(found[1].value, SampleValue::Float(v) if v.to_bits() == 0x7ff8_dead_beef_0001));
        let exemplars = node.reader().exemplars(&[], T0, T0 + 10, 0).unwrap();
        assert_eq!(exemplars, [(labels("x", 1), vec![exemplar(T0), exemplar(T0 + 1)])]);
        assert_eq!(node.reader().metadata("x", 0).unwrap(), [("x".to_owned(), metadata.clone())]);
        assert!(node.reader().metadata("y", 0).unwrap().is_empty());
        node.store().flush().unwrap();
        node.reopen();
    }
}

#[test]
fn counter_reset_hints_are_independent_of_storage_and_range() {
    let mut node = TestNode::new();
    let sample = |offset_ms: i64, count: f64| {
        let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
        Sample { t_ms: T0 + offset_ms, start_ms: 0, value: SampleValue::Histogram(Arc::new(histogram)) }
    };
    let mut written = series("h", 1, &[]);
    // The third sample by timestamp arrives late, and the fourth is a counter reset.
    written.samples = vec![sample(0, 1.0), sample(1, 2.0), sample(3, 1.0), sample(4, 3.0), sample(2, 2.0)];
    node.write(0, Batch { series: vec![written], ..Batch::default() });
    use tricord_model::CounterResetHint::{NotReset, Unknown};
    for _ in 0..2 {
        for (after_ms, expected) in [
            (T0 - 1, vec![Unknown, NotReset, NotReset, Unknown, NotReset]),
            (T0, vec![NotReset, NotReset, Unknown, NotReset]),
            (T0 + 3, vec![NotReset]),
        ] {
            let found = node.reader().select(&[], after_ms, T0 + 9, expected.len() as u64).unwrap();
            let hints: Vec<_> = found[0].1.histograms.iter().map(|(_, h)| h.counter_reset_hint).collect();
            assert_eq!(hints, expected, "after {after_ms}");
        }
        assert!(node.reader().select(&[], T0 + 4, T0 + 9, 1).unwrap().is_empty());
        node.store().flush().unwrap();
        node.reopen();
    }
}

#[test]
fn matchers_agree_in_memory_and_on_disk() {
    let node = TestNode::new();
    let mut list: Vec<SeriesBatch> = (0..300).map(|n| series("m", n, &[(T0, f64::from(n))])).collect();
    list.push(SeriesBatch {
        labels: Labels::from_pairs([("__name__", "bare")]),
        ..series("", 0, &[(T0, 1.0)])
    });
    node.write(0, batch(list));
    let cases = [
        (vec![matcher("instance", MatchOp::Equal, "7")], 1),
        (vec![matcher("instance", MatchOp::Equal, "")], 1),
        (vec![matcher("instance", MatchOp::NotEqual, "7")], 300),
        (vec![matcher("instance", MatchOp::NotEqual, "")], 300),
        (vec![matcher("instance", MatchOp::Regex, "1.|20")], 11),
        (vec![matcher("instance", MatchOp::Regex, "|5")], 2),
        (vec![matcher("instance", MatchOp::NotRegex, "1.*")], 190),
        (vec![matcher("instance", MatchOp::NotRegex, ".*")], 0),
        (vec![matcher("none", MatchOp::Regex, ".*")], 301),
        (vec![matcher("none", MatchOp::Regex, ".+")], 0),
        (vec![matcher("__name__", MatchOp::Equal, "m"), matcher("instance", MatchOp::Regex, "[0-4]")], 5),
        (vec![matcher("__name__", MatchOp::Equal, "m"), matcher("instance", MatchOp::Equal, "")], 0),
    ];
    let check = || {
        for (matchers, expected) in &cases {
            assert_eq!(node.select(matchers).len(), *expected, "{matchers:?}");
        }
        let reader = node.reader();
        assert_eq!(reader.label_names(&[], (T0, T0), 0, None).unwrap(), ["__name__", "instance", "job"]);
        assert_eq!(reader.label_values("__name__", &[], (T0, T0), 0, None).unwrap(), ["bare", "m"]);
        assert_eq!(reader.label_values("instance", &[], (T0, T0), 3, None).unwrap(), ["0", "1", "10"]);
        let selectors = [
            vec![matcher("instance", MatchOp::Regex, "5|6")],
            vec![matcher("instance", MatchOp::Equal, "9")],
        ];
        assert_eq!(reader.label_values("instance", &selectors, (T0, T0), 0, None).unwrap(), ["5", "6", "9"]);
        let series = reader.series(&selectors, (T0, T0), 0, None).unwrap();
        assert_eq!(series, [labels("m", 5), labels("m", 6), labels("m", 9)]);
        assert!(reader.series(&selectors, (T0 - 2 * WINDOW_MS, T0 - WINDOW_MS), 0, None).unwrap().is_empty());
    };
    check();
    node.store().flush().unwrap();
    check();
}

#[test]
fn tenants_are_isolated() {
    let node = TestNode::new();
    let store = node.store();
    let other = Tenant::new("other").unwrap();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    let validated =
        validate(store, ShardId(0), &other, &batch(vec![series("a", 1, &[(T0, 2.0)])]), NOW_MS).unwrap();
    let entry = WalEntry { shard: ShardId(0), seq: Seq(2), epoch: Epoch(1), payload: validated.payload };
    store.append(vec![entry]).blocking_recv().unwrap().unwrap();
    store.commit(ShardId(0), Seq(2));
    for _ in 0..2 {
        let found = store.reader(&store.shards(), &other, i64::MIN).select(&[], T0 - 1, T0, 10).unwrap();
        assert_eq!((found.len(), found[0].1.floats[0]), (1, 2.0));
        assert_eq!(floats(&node.all_samples()[&labels("a", 1)]), [(T0, 1.0)]);
        store.flush().unwrap();
    }
}

#[test]
fn select_enforces_time_range_and_sample_limit() {
    let node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 0.0), (T0 + 1, 1.0), (T0 + 2, 2.0)])]));
    let check = || {
        let reader = node.reader();
        assert_eq!(reader.select(&[], T0, T0 + 1, 10).unwrap()[0].1.t_ms, [T0 + 1]);
        assert!(matches!(reader.select(&[], T0 - 1, T0 + 2, 2), Err(Error::QueryLimit { limit: 2, .. })));
        assert!(reader.select(&[], T0 + 2, i64::MAX, 10).unwrap().is_empty());
        let store = node.store();
        let with_horizon = store.reader(&store.shards(), &Tenant::default(), T0 + 2);
        assert_eq!(with_horizon.select(&[], i64::MIN, i64::MAX, 10).unwrap()[0].1.t_ms, [T0 + 2]);
    };
    check();
    node.store().flush().unwrap();
    check();
    let cancelled = node.reader().with_cancel(Arc::new(true.into()));
    assert!(matches!(cancelled.select(&[], T0, T0 + 1, 10), Err(Error::Cancelled)));
}

#[test]
fn spans_are_found_by_trace_and_by_time() {
    let mut node = TestNode::new();
    let spans: Vec<SpanRecord> =
        (0..40).flat_map(|trace| (0..5).map(move |id| span(trace, id, T0 + i64::from(trace)))).collect();
    node.write(0, Batch { spans: spans.clone(), ..Batch::default() });
    // Resend some spans, and prepare a late span for an existing trace.
    node.write(0, Batch { spans: spans[..10].to_vec(), ..Batch::default() });
    let late = span(3, 9, T0 - WINDOW_MS);
    let check = |node: &TestNode, includes_late: bool| {
        let found = node.reader().trace(&TraceId([3; 16]), 0, u64::MAX).unwrap();
        let mut expected = spans[15..20].to_vec();
        if includes_late {
            expected.insert(0, late.clone());
        }
        assert_eq!(found, expected);
        assert_eq!(node.spans().len(), 200 + usize::from(includes_late));
        assert!(node.reader().trace(&TraceId([99; 16]), 0, u64::MAX).unwrap().is_empty());
        let mut first_three = Vec::new();
        let visit = &mut |span: &SpanRecord| {
            first_three.push(span.trace_id);
            if first_three.len() == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let ns = |ms: i64| ms as u64 * 1_000_000;
        node.reader().scan_spans(ns(T0 + 7), ns(T0 + 7), visit).unwrap();
        assert_eq!(first_three, [TraceId([7; 16]); 3]);
    };
    check(&node, false);
    node.store().flush().unwrap();
    check(&node, false);
    node.write(0, Batch { spans: vec![late.clone(), spans[16].clone()], ..Batch::default() });
    check(&node, true);
    node.store().flush().unwrap();
    node.reopen();
    check(&node, true);
    assert_eq!(node.spans().last(), Some(&late), "the older window comes last");
}

#[test]
fn duplicate_span_is_flushed_once() {
    let mut node = TestNode::new();
    let spans = || Batch { spans: vec![span(1, 1, T0), span(1, 2, T0)], ..Batch::default() };
    node.write(0, spans());
    node.write(0, spans());
    assert_eq!(node.store().flush().unwrap().spans, 2);
    node.store = None;
    let report = crate::check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
}
