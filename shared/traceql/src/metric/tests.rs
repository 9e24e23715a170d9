//! Tests for TraceQL metrics.

use tricord_series::StepGrid;

use super::*;
use crate::ast::{Body, Metric, Series};

fn parse_metric(text: &str) -> Metric {
    match crate::parse(text).unwrap().body {
        Body::Series(Series::Of(metric)) => *metric,
        other => panic!("{other:?}"),
    }
}

/// Spans given as start time in seconds, duration in nanoseconds and name.
struct TestSpans(Vec<(u64, u64, &'static str)>);

impl crate::spans::SpanSource for TestSpans {
    fn span_count(&self) -> usize {
        self.0.len()
    }

    fn header(&self, span: usize) -> crate::spans::SpanHeader {
        let (start, duration, _) = self.0[span];
        let start_ns = start * 1_000_000_000;
        crate::spans::SpanHeader {
            id: [span as u8 + 1; 8],
            start_ns,
            end_ns: start_ns + duration,
            ..Default::default()
        }
    }

    fn member_count(&self, _: usize, _: crate::ast::Scope) -> usize {
        0
    }

    fn values(
        &self,
        span: usize,
        attribute: &crate::ast::Attribute,
        _: usize,
    ) -> crate::spans::AttributeValues<'_> {
        match attribute.to_string().as_str() {
            "duration" => Value::Duration(self.0[span].1 as i64).into(),
            "name" => Value::text(self.0[span].2).into(),
            "trace:id" => Value::Text(format!("{span:x}").into()).into(),
            _ => crate::spans::AttributeValues::default(),
        }
    }

    fn attribute_names(&self, _: usize, _: crate::ast::Scope) -> Vec<&str> {
        vec![]
    }
}

const GRID: StepGrid = StepGrid::with_points(0, 10_000_000_000, 3);

/// Aggregates the spans on two simulated shards, checks that the partials round-trip, and merges them.
fn run_query(text: &str, spans: &[(u64, u64, &'static str)]) -> Vec<(String, Vec<f64>)> {
    run_with_precision(text, spans, [false; 2])
}

/// Like [`run_query`]. `precise_shards` determines which of the shards apply the hint `precise`.
fn run_with_precision(
    text: &str,
    spans: &[(u64, u64, &'static str)],
    precise_shards: [bool; 2],
) -> Vec<(String, Vec<f64>)> {
    let metric = parse_metric(text);
    let (left, right) = spans.split_at(spans.len() / 2);
    let mut merged = PartialSeries::default();
    for (shard_spans, is_precise) in [right, left].into_iter().zip(precise_shards) {
        let mut aggregator = SpanAggregator::new(&metric, GRID, 4).with_precise_buckets(is_precise);
        assert!(aggregator.is_span_local());
        (0..shard_spans.len()).for_each(|span| aggregator.add_span(&TestSpans(shard_spans.to_vec()), span));
        let mut bytes = Vec::new();
        let partial = aggregator.finish();
        partial.encode(&mut Writer::new(&mut bytes));
        assert_eq!(PartialSeries::decode(&mut Reader::new(&bytes)).as_ref(), Ok(&partial));
        merged.merge(partial);
    }
    let summarize = |series: TimeSeries| {
        let labels = series.labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>();
        (labels.join(","), series.points)
    };
    finish(&metric, &GRID, merged, 4).into_iter().map(summarize).collect()
}

#[test]
fn aggregates_spans_into_series() {
    let spans = [(0, 4, "a"), (1, 8, "a"), (10, 16, "b"), (11, 3, "a"), (20, 1, "b"), (21, 9, "a")];
    let series = |labels: &str, points: [f64; 3]| (labels.to_owned(), points.to_vec());
    assert_eq!(
        run_query("{} | count_over_time() by(name)", &spans),
        [series("name=\"a\"", [1.0, 1.0, 1.0]), series("name=\"b\"", [0.0, 1.0, 1.0])]
    );
    assert_eq!(run_query("{name = \"a\"} | rate()", &spans), [series("__name__=\"rate\"", [0.1, 0.1, 0.1])]);
    assert_eq!(run_query("{name = \"c\"} | rate()", &spans), [series("__name__=\"rate\"", [0.0; 3])]);
    assert_eq!(run_query("{name = \"c\"} | rate() by(name)", &spans), []);
    let sums = run_query("{} | sum_over_time(duration)", &spans);
    assert_eq!(sums, [series("__name__=\"sum_over_time\"", [4e-9, 24e-9, 4e-9])]);
    let buckets = run_query("{} | histogram_over_time(duration)", &spans);
    assert_eq!(buckets[0], series("__bucket=4e-9", [1.0, 0.0, 1.0]));
    assert_eq!(buckets.len(), 3, "1 ns is too short for a bucket");
    let quantiles = run_query("{} | quantile_over_time(duration, 1)", &spans);
    assert_eq!(quantiles, [series("p=1.0", [4e-9, 16e-9, 4e-9])]);
}

#[test]
fn precise_quantiles_are_within_three_percent() {
    for nanos in [2, 1_000, 1 << 20, (1 << 20) + 1, 270_000_000, 530_000_000, 1 << 62] {
        let spans = [(0, nanos, "a"); 4];
        let quantiles = run_with_precision("{} | quantile_over_time(duration, 0.95)", &spans, [true; 2]);
        let ratio = quantiles[0].1[0] * 1e9 / nanos as f64;
        assert!((0.97..1.03).contains(&ratio), "{nanos} ns: {ratio}");
    }
}

#[test]
fn result_has_power_of_two_buckets_if_one_shard_ignores_the_precise_hint() {
    let spans = [1_024, 1_025, 270_000_000, 1_000, 530_000_000, 2].map(|nanos| (0, nanos, "a"));
    for text in ["{} | quantile_over_time(duration, 0.5, 0.9) by(name)", "{} | histogram_over_time(duration)"]
    {
        let expected = run_query(text, &spans);
        assert_eq!(run_with_precision(text, &spans, [true, false]), expected, "{text}");
        assert_ne!(run_with_precision(text, &spans, [true, true]), expected, "{text}");
    }
}

#[test]
fn applies_second_stage_and_arithmetic() {
    let run = |text: &str| {
        let Body::Series(series) = crate::parse(text).unwrap().body else { panic!("{text}") };
        let mut evaluate_metric = |metric: &Metric| {
            let series = |name: &str, points: &[f64]| {
                let labels = match name {
                    "" => vec![("__name__".to_owned(), Value::text("rate"))],
                    name => vec![("name".to_owned(), Value::Text(name.to_owned().into()))],
                };
                TimeSeries { labels, points: points.to_vec(), exemplars: vec![] }
            };
            Ok::<_, ()>(if metric.by.is_empty() {
                vec![series("", &[2.0, 0.0])]
            } else {
                vec![series("a", &[1.0, 3.0]), series("b", &[1.0, 5.0]), series("c", &[0.0, 3.0])]
            })
        };
        let results = evaluate(&series, &mut evaluate_metric).unwrap();
        let summarize = |series: TimeSeries| format!("{} {:?}", series.labels[0].1, series.points);
        results.into_iter().map(summarize).collect::<Vec<_>>()
    };
    assert_eq!(run("{} | rate() by(name) | topk(1)"), ["\"a\" [1.0, NaN]", "\"b\" [NaN, 5.0]"]);
    assert_eq!(run("{} | rate() by(name) | bottomk(1)"), ["\"c\" [0.0, 3.0]"]);
    assert_eq!(run("{} | rate() by(name) > 1 < 4"), ["\"a\" [NaN, 3.0]", "\"c\" [NaN, 3.0]"]);
    assert_eq!(
        run("({} | rate() by(name)) / ({} | rate())"),
        ["\"a\" [0.5, NaN]", "\"b\" [0.5, NaN]", "\"c\" [0.0, NaN]"]
    );
    assert_eq!(run("100 * ({} | rate())"), ["\"rate\" [200.0, 0.0]"]);
}
