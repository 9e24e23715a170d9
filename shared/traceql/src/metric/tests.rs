//! Tests for TraceQL metrics.

use tricord_series::StepGrid;

use super::*;
use crate::ast::{Body, Metric, Series};

fn metric(text: &str) -> Metric {
    match crate::parse(text).unwrap().body {
        Body::Series(Series::Of(metric)) => *metric,
        other => panic!("{other:?}"),
    }
}

/// Spans given as start time in seconds, duration in nanoseconds and name.
struct Few(Vec<(u64, u64, &'static str)>);

impl crate::spans::Spans for Few {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn head(&self, span: usize) -> crate::spans::Head {
        let (start, duration, _) = self.0[span];
        let start_ns = start * 1_000_000_000;
        crate::spans::Head {
            id: [span as u8 + 1; 8],
            start_ns,
            end_ns: start_ns + duration,
            ..Default::default()
        }
    }

    fn members(&self, _: usize, _: crate::ast::Scope) -> usize {
        0
    }

    fn values(&self, span: usize, attribute: &crate::ast::Attribute, _: usize) -> crate::spans::Values<'_> {
        match attribute.to_string().as_str() {
            "duration" => Value::Duration(self.0[span].1 as i64).into(),
            "name" => Value::text(self.0[span].2).into(),
            "trace:id" => Value::Int(span as i64).into(),
            _ => crate::spans::Values::default(),
        }
    }

    fn names(&self, _: usize, _: crate::ast::Scope) -> Vec<&str> {
        vec![]
    }
}

const GRID: StepGrid = StepGrid::with_points(0, 10_000_000_000, 3);

/// Aggregates the spans on two simulated shards, checks that the partials round-trip, and merges them.
fn lines(text: &str, spans: &[(u64, u64, &'static str)]) -> Vec<(String, Vec<f64>)> {
    let metric = metric(text);
    let (left, right) = spans.split_at(spans.len() / 2);
    let mut merged = Folded::default();
    for part in [right, left] {
        let mut fold = Fold::new(&metric, GRID, 4);
        assert!(fold.is_local());
        (0..part.len()).for_each(|span| fold.add_alone(&Few(part.to_vec()), span));
        let mut bytes = Vec::new();
        let folded = fold.finish();
        folded.encode(&mut Writer::new(&mut bytes));
        assert_eq!(Folded::decode(&mut Reader::new(&bytes)).as_ref(), Ok(&folded));
        merged.merge(folded);
    }
    let shown = |line: Line| {
        let labels = line.labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>();
        (labels.join(","), line.points)
    };
    finish(&metric, &GRID, merged, 4).into_iter().map(shown).collect()
}

#[test]
fn spans_become_series() {
    let spans = [(0, 4, "a"), (1, 8, "a"), (10, 16, "b"), (11, 3, "a"), (20, 1, "b"), (21, 9, "a")];
    let line = |labels: &str, points: [f64; 3]| (labels.to_owned(), points.to_vec());
    assert_eq!(
        lines("{} | count_over_time() by(name)", &spans),
        [line("name=\"a\"", [1.0, 1.0, 1.0]), line("name=\"b\"", [0.0, 1.0, 1.0])]
    );
    assert_eq!(lines("{name = \"a\"} | rate()", &spans), [line("__name__=\"rate\"", [0.1, 0.1, 0.1])]);
    assert_eq!(lines("{name = \"c\"} | rate()", &spans), [line("__name__=\"rate\"", [0.0; 3])]);
    assert_eq!(lines("{name = \"c\"} | rate() by(name)", &spans), []);
    let sums = lines("{} | sum_over_time(duration)", &spans);
    assert_eq!(sums, [line("__name__=\"sum_over_time\"", [4e-9, 24e-9, 4e-9])]);
    let buckets = lines("{} | histogram_over_time(duration)", &spans);
    assert_eq!(buckets[0], line("__bucket=4e-9", [1.0, 0.0, 1.0]));
    assert_eq!(buckets.len(), 3, "1 ns is too short for a bucket");
    let quantiles = lines("{} | quantile_over_time(duration, 1)", &spans);
    assert_eq!(quantiles, [line("p=1.0", [4e-9, 16e-9, 4e-9])]);
}

#[test]
fn series_are_computed_with() {
    let of = |text: &str| {
        let Body::Series(series) = crate::parse(text).unwrap().body else { panic!("{text}") };
        let mut of = |metric: &Metric| {
            let line = |name: &str, points: &[f64]| {
                let labels = match name {
                    "" => vec![("__name__".to_owned(), Value::text("rate"))],
                    name => vec![("name".to_owned(), Value::Text(name.to_owned().into()))],
                };
                Line { labels, points: points.to_vec(), exemplars: vec![] }
            };
            Ok::<_, ()>(match metric.by.is_empty() {
                true => vec![line("", &[2.0, 0.0])],
                false => vec![line("a", &[1.0, 3.0]), line("b", &[1.0, 5.0]), line("c", &[0.0, 3.0])],
            })
        };
        let lines = evaluate(&series, &mut of).unwrap();
        let shown = |line: Line| format!("{} {:?}", line.labels[0].1, line.points);
        lines.into_iter().map(shown).collect::<Vec<_>>()
    };
    assert_eq!(of("{} | rate() by(name) | topk(1)"), ["\"a\" [1.0, NaN]", "\"b\" [NaN, 5.0]"]);
    assert_eq!(of("{} | rate() by(name) | bottomk(1)"), ["\"c\" [0.0, 3.0]"]);
    assert_eq!(of("{} | rate() by(name) > 1 < 4"), ["\"a\" [NaN, 3.0]", "\"c\" [NaN, 3.0]"]);
    assert_eq!(
        of("({} | rate() by(name)) / ({} | rate())"),
        ["\"a\" [0.5, NaN]", "\"b\" [0.5, NaN]", "\"c\" [0.0, NaN]"]
    );
    assert_eq!(of("100 * ({} | rate())"), ["\"rate\" [200.0, 0.0]"]);
}
