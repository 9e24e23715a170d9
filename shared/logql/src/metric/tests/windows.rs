//! Compares range aggregations with a naive implementation, sharded and unsharded, and tests pushdown and the
//! encoding of partial results.

use proptest::prelude::*;
use tricord_model::Matcher;
use tricord_model::codec::{Reader, Writer};
use tricord_series::StepGrid;

use super::super::*;
use crate::ast::*;
use crate::pipeline::LineLabels;

/// A line without labels: its timestamp, order and value.
type TestLine = (i64, u64, f64);

fn range_aggregation(op: RangeOp, range_ns: i64, offset_ns: i64) -> RangeAggregation {
    let log = LogExpr { matchers: vec![Matcher::equal("a", "b")], stages: Vec::new() };
    let unwrap = Unwrap { label: "n".to_owned(), conversion: Conversion::None, filters: Vec::new() };
    let counts = matches!(op, RangeOp::Count | RangeOp::Bytes | RangeOp::BytesRate);
    let param = (op == RangeOp::Quantile).then_some(0.3);
    RangeAggregation {
        op,
        param,
        log,
        unwrap: (!counts).then_some(unwrap),
        range_ns,
        offset_ns,
        grouping: None,
    }
}

/// Distributes the lines over `count` shards, and returns each shard's partial result after an encoding round
/// trip.
fn shard_partials(
    aggregation: &PushedAggregation,
    steps: StepGrid,
    lines: &[TestLine],
    count: usize,
) -> Vec<PartialSeries> {
    let aggregate_shard = |shard: usize| {
        let mut aggregator = RangeAggregator::new(aggregation, steps);
        for (time, order, value) in lines.iter().skip(shard).step_by(count) {
            aggregator.push(&LineLabels::default(), *time, *order, 7, Some(*value)).unwrap();
        }
        let partial = aggregator.finish();
        let mut bytes = Vec::new();
        partial.encode(&mut Writer::new(&mut bytes));
        let mut input = Reader::new(&bytes);
        let decoded = PartialSeries::decode(&mut input).unwrap();
        assert!(input.is_empty());
        assert_eq!(format!("{decoded:?}"), format!("{partial:?}"));
        for cut in 0..bytes.len() {
            assert!(PartialSeries::decode(&mut Reader::new(&bytes[..cut])).is_err());
        }
        decoded
    };
    (0..count).map(aggregate_shard).collect()
}

fn merge_all(shards: impl IntoIterator<Item = PartialSeries>) -> PartialSeries {
    let mut all = PartialSeries::default();
    shards.into_iter().for_each(|shard| all.merge(shard));
    all
}

fn eval_points(expr: &MetricExpr, steps: StepGrid, partial: PartialSeries) -> Vec<(i64, u64)> {
    let MetricValue::Series(series) = evaluate(expr, steps, vec![partial]).unwrap() else {
        panic!("expected series, got a scalar")
    };
    assert!(series.len() <= 1);
    series
        .into_iter()
        .flat_map(|single_series| single_series.points)
        .map(|(time, value)| (time, value.to_bits()))
        .collect()
}

/// Computes `op` over the lines of one window, directly from its definition.
fn naive_value(op: RangeOp, lines: &[TestLine], seconds: f64) -> f64 {
    let values: Vec<f64> = lines.iter().map(|(.., value)| *value).collect();
    let count = values.len() as f64;
    let sum: f64 = values.iter().sum();
    let variance = values.iter().map(|value| (value - sum / count).powi(2)).sum::<f64>() / count;
    match op {
        RangeOp::Count => count,
        RangeOp::Bytes => count * 7.0,
        RangeOp::BytesRate => count * 7.0 / seconds,
        RangeOp::Rate => sum / seconds,
        RangeOp::Sum => sum,
        RangeOp::Avg => sum / count,
        RangeOp::Min => values.iter().copied().fold(f64::INFINITY, f64::min),
        RangeOp::Max => values.iter().copied().fold(f64::NEG_INFINITY, f64::max),
        RangeOp::Stddev => variance.sqrt(),
        RangeOp::Stdvar => variance,
        RangeOp::First => values[0],
        RangeOp::Last => values[values.len() - 1],
        RangeOp::Quantile => {
            let mut sorted = values;
            sorted.sort_by(f64::total_cmp);
            let rank = 0.3 * (count - 1.0);
            let above = sorted[(rank.ceil() as usize).min(sorted.len() - 1)];
            sorted[rank as usize] + (above - sorted[rank as usize]) * rank.fract()
        }
        RangeOp::RateCounter | RangeOp::Absent => unreachable!(),
    }
}

const OPS: [RangeOp; 13] = [
    RangeOp::Count,
    RangeOp::Bytes,
    RangeOp::BytesRate,
    RangeOp::Rate,
    RangeOp::Sum,
    RangeOp::Avg,
    RangeOp::Min,
    RangeOp::Max,
    RangeOp::Stddev,
    RangeOp::Stdvar,
    RangeOp::First,
    RangeOp::Last,
    RangeOp::Quantile,
];

proptest! {
    #[test]
    fn windows_match_naive_evaluation(
        op in prop::sample::select(&OPS[..]),
        (start, length, step) in (-50i64..50, 0i64..200, 1i64..40),
        (range_ns, offset) in (1i64..150, -30i64..30),
        lines in prop::collection::vec((-250i64..300, -99i32..99), 0..60),
    ) {
        let steps = StepGrid::from_range(start, start + length, step);
        let mut lines: Vec<TestLine> =
            (0..).zip(lines).map(|(order, (time, value))| (time, order, f64::from(value) / 8.0)).collect();
        let expr = MetricExpr::Range(range_aggregation(op, range_ns, offset));
        let aggregation = pushed_aggregations(&expr).remove(0);
        let unsharded = eval_points(&expr, steps, merge_all(shard_partials(&aggregation, steps, &lines, 1)));
        let mut sharded = shard_partials(&aggregation, steps, &lines, 3);
        sharded.reverse();
        prop_assert_eq!(&unsharded, &eval_points(&expr, steps, merge_all(sharded)));

        lines.sort_by_key(|(time, order, _)| (*time, *order));
        let mut unsharded = unsharded.into_iter().peekable();
        for time in steps.times() {
            let (from, to) = (time - offset - range_ns, time - offset);
            let window: Vec<TestLine> = lines.iter().filter(|line| line.0 > from && line.0 <= to).copied().collect();
            let actual = unsharded.next_if(|(point_time, _)| *point_time == time).map(|(_, bits)| f64::from_bits(bits));
            prop_assert_eq!(actual.is_some(), !window.is_empty());
            if let Some(actual) = actual {
                let expected = naive_value(op, &window, range_ns as f64 / 1e9);
                prop_assert!((actual - expected).abs() <= 1e-9 * expected.abs().max(1.0), "expected {expected}, got {actual}");
            }
        }
        prop_assert_eq!(unsharded.next(), None);
    }

    #[test]
    fn corrupt_states_do_not_panic(
        (op, other_op) in (prop::sample::select(&OPS[..]), prop::sample::select(&OPS[..])),
        lines in prop::collection::vec((0i64..100, -9i32..9), 1..20),
        corruptions in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let steps = StepGrid::from_range(0, 100, 7);
        let aggregation = pushed_aggregations(&MetricExpr::Range(range_aggregation(op, 20, 0))).remove(0);
        let lines: Vec<TestLine> = lines.into_iter().map(|(time, value)| (time, 0, f64::from(value))).collect();
        let mut bytes = Vec::new();
        merge_all(shard_partials(&aggregation, steps, &lines, 1)).encode(&mut Writer::new(&mut bytes));
        for (index, byte) in corruptions {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }
        if let Ok(mut partial) = PartialSeries::decode(&mut Reader::new(&bytes)) {
            partial.merge(merge_all(shard_partials(&aggregation, steps, &lines, 1)));
            partial.encode(&mut Writer::new(&mut Vec::new()));
            let value = evaluate(&MetricExpr::Range(range_aggregation(other_op, 20, 0)), steps, vec![partial]);
            prop_assert!(value.is_ok());
        }
    }

    #[test]
    fn absent_returns_steps_without_lines(times in prop::collection::vec(0i64..200, 0..6), range_ns in 1i64..60) {
        let steps = StepGrid::from_range(0, 200, 9);
        let lines: Vec<TestLine> = times.iter().map(|time| (*time, 0, 0.0)).collect();
        let expr = MetricExpr::Range(range_aggregation(RangeOp::Absent, range_ns, 0));
        let aggregation = pushed_aggregations(&expr).remove(0);
        let actual = eval_points(&expr, steps, merge_all(shard_partials(&aggregation, steps, &lines, 2)));
        let expected = steps.times().filter(|step| !times.iter().any(|time| *time > step - range_ns && time <= step));
        let one_bits = 1f64.to_bits();
        prop_assert_eq!(actual, expected.map(|step| (step, one_bits)).collect::<Vec<_>>());
    }
}

#[test]
fn long_range_does_not_multiply_buckets() {
    let (minute, hour) = (60_000_000_000, 3_600_000_000_000);
    let expr = MetricExpr::Range(range_aggregation(RangeOp::Count, hour, 0));
    let steps = StepGrid::from_range(0, 24 * hour, minute);
    let mut aggregator = RangeAggregator::new(&pushed_aggregations(&expr)[0], steps);
    assert_eq!(aggregator.time_range(), (-hour, 24 * hour));
    for second in 0..86_400 {
        aggregator.push(&LineLabels::default(), second * 1_000_000_000, 0, 1, None).unwrap();
    }
    let bytes = aggregator.memory_bytes();
    let partial = aggregator.finish();
    // There is one bucket per minute, plus one for the first second, although each line is in 60 windows.
    assert_eq!(partial.series[0].buckets.len(), 1441);
    assert!(bytes >= partial.memory_bytes() && bytes < 60_000, "{bytes} bytes");
    let counts = eval_points(&expr, steps, partial);
    assert_eq!(counts[100], (100 * minute, 3600f64.to_bits()));
}

#[test]
fn pushes_down_grouping_only_when_result_is_unchanged() {
    let by = |label: &str| Some(Grouping { without: false, labels: vec![label.to_owned()] });
    let pushed_grouping = |outer: VectorOp, inner: RangeOp| {
        let expr = Box::new(MetricExpr::Range(range_aggregation(inner, 1, 0)));
        let agg = VectorAggregation { op: outer, param: None, expr, grouping: by("x") };
        pushed_aggregations(&MetricExpr::Vector(agg)).remove(0).outer_grouping
    };
    assert_eq!(pushed_grouping(VectorOp::Sum, RangeOp::Rate), by("x"));
    assert_eq!(pushed_grouping(VectorOp::Max, RangeOp::Max), by("x"));
    // An average of per-series averages is not the average of the lines, and a maximum of sums needs the
    // individual series.
    assert_eq!(pushed_grouping(VectorOp::Avg, RangeOp::Avg), None);
    assert_eq!(pushed_grouping(VectorOp::Max, RangeOp::Sum), None);
    assert_eq!(pushed_grouping(VectorOp::Count, RangeOp::Count), None);
    assert_eq!(pushed_grouping(VectorOp::Sum, RangeOp::Max), None);
}

#[test]
fn rejects_malformed_states() {
    let decode = |write: &dyn Fn(&mut Writer<'_>)| {
        let mut bytes = Vec::new();
        write(&mut Writer::new(&mut bytes));
        PartialSeries::decode(&mut Reader::new(&bytes))
    };
    let series = |out: &mut Writer<'_>, key: &[u8], from: u64| {
        out.u64(0);
        out.bytes(key);
        out.u64(1);
        out.u64(from);
        out.u64(0);
        out.u64(5);
    };
    let header = |out: &mut Writer<'_>, count: u64, kind: u8| {
        out.u64(count);
        out.u8(kind);
    };
    assert!(
        decode(&|out| {
            header(out, 1, 0);
            series(out, b"\x01a\x01b", 3)
        })
        .is_ok()
    );
    assert!(
        decode(&|out| {
            header(out, 1, 99);
            series(out, b"\x01a\x01b", 3)
        })
        .is_err()
    );
    assert!(
        decode(&|out| {
            header(out, 1, 0);
            series(out, b"\x01a\x09b", 3)
        })
        .is_err()
    );
    assert!(
        decode(&|out| {
            header(out, 1, 0);
            series(out, b"\x01a\x01b", 1 << 40)
        })
        .is_err()
    );
    assert!(
        decode(&|out| {
            header(out, 2, 0);
            series(out, b"\x01b\x00", 3);
            series(out, b"\x01a\x00", 3)
        })
        .is_err()
    );
    assert!(decode(&|out| header(out, u64::MAX, 0)).is_err());
}
