//! Compares query results with a script's expectations, following the Prometheus rules. Floats have a
//! relative tolerance of 1e-6.

use tricord_model::{FloatHistogram, Labels, SampleValue, SeriesPoints};

use crate::QueryOutcome;
use crate::script::{EvalCommand, ExpectedMessage};
use crate::series::SequenceValue;
use tricord_promql::value::almost_equal;
use tricord_promql::value::{Annotations, EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_series::histogram::{self, expand_spans, format_test_expression};

const TOLERANCE: f64 = 1e-6;

/// Checks that the query failed if and only if `eval` expects a failure. Returns the result of a successful
/// query, and `None` for an expected failure.
pub(super) fn check_failure(
    eval: &EvalCommand,
    outcome: QueryOutcome,
) -> Result<Option<(QueryValue, Annotations)>, String> {
    match (outcome, eval.fail.first()) {
        (Ok(_), Some(_)) => Err("expected an error, got none".to_owned()),
        (Ok(outcome), None) => Ok(Some(outcome)),
        (Err(error), None) => Err(format!("failed: {error}")),
        (Err(error), Some(expected)) if expected.matches(&error) => Ok(None),
        (Err(error), Some(expected)) => Err(format!("expected the error {expected:?}, got {error:?}")),
    }
}

/// Checks warnings and infos. If `eval` lists expectations of a kind, each must match an annotation, and each
/// annotation of that kind must match one of them.
pub(super) fn check_annotations(eval: &EvalCommand, annotations: &Annotations) -> Result<(), String> {
    for (kind, expected, found, expect_none) in [
        ("warning", &eval.warn, &annotations.warnings, eval.no_warn),
        ("info", &eval.info, &annotations.infos, eval.no_info),
    ] {
        if expect_none && !found.is_empty() {
            return Err(format!("unexpected {kind}: {found:?}"));
        }
        if expected.is_empty() {
            continue;
        }
        let missing = expected.iter().find(|expected| !found.iter().any(|text| expected.matches(text)));
        if let Some(missing) = missing {
            return Err(format!("expected the {kind} {missing:?}, found {found:?}"));
        }
        let is_expected =
            |text: &String| expected.iter().any(|expected: &ExpectedMessage| expected.matches(text));
        if let Some(text) = found.iter().find(|text| !is_expected(text)) {
            return Err(format!("unexpected {kind} {text:?}"));
        }
    }
    Ok(())
}

/// Checks the complete result of a query.
pub(super) fn check_value(
    eval: &EvalCommand,
    value: &QueryValue,
    grid: EvalGrid,
    instant: bool,
) -> Result<(), String> {
    match value {
        QueryValue::String(text) => match &eval.string {
            Some(expected) if expected == text => Ok(()),
            expected => Err(format!("expected the string {expected:?}, got {text:?}")),
        },
        QueryValue::Matrix(series) => {
            let series: Vec<_> = series.iter().map(|(labels, points)| (labels, points.clone())).collect();
            check_matrix(eval, &series)
        }
        QueryValue::Scalar(values) if instant => check_scalar(eval, values.first().copied()),
        QueryValue::Vector(_) if instant => check_step(eval, value, 0),
        QueryValue::Scalar(values) => {
            let labels = Labels::empty();
            let points =
                (0..values.len()).map(|i| tricord_model::Sample::float(grid.time(i), values[i])).collect();
            check_matrix(eval, &[(&labels, points)])
        }
        QueryValue::Vector(columns) => {
            let series: Vec<_> =
                columns.iter().map(|column| (&column.labels, column_points(column, grid))).collect();
            check_matrix(eval, &series)
        }
    }
}

fn column_points(column: &SeriesColumn, grid: EvalGrid) -> SeriesPoints {
    let sample = |step: usize| {
        let value = value_at(column, step)?;
        Some(tricord_model::Sample { t_ms: grid.time(step), start_ms: 0, value })
    };
    (0..column.floats.len()).filter_map(sample).collect()
}

fn value_at(column: &SeriesColumn, step: usize) -> Option<SampleValue> {
    match column.histogram_at(step) {
        Some(histogram) => Some(SampleValue::Histogram(histogram.clone())),
        None => column
            .floats
            .get(step)
            .filter(|value| !is_absent(**value))
            .map(|value| SampleValue::Float(*value)),
    }
}

fn check_scalar(eval: &EvalCommand, value: Option<f64>) -> Result<(), String> {
    match (eval.scalar, value) {
        (Some(expected), Some(value)) if almost_equal(expected, value, TOLERANCE) => Ok(()),
        (expected, value) => Err(format!("expected the scalar {expected:?}, got {value:?}")),
    }
}

/// Checks one step of a result against the expectations of an instant query.
pub(super) fn check_step(eval: &EvalCommand, value: &QueryValue, step: usize) -> Result<(), String> {
    let columns = match value {
        QueryValue::Vector(columns) => columns,
        QueryValue::Scalar(values) => return check_scalar(eval, values.get(step).copied()),
        other => return Err(format!("expected a vector or a scalar, got {other:?}")),
    };
    if eval.scalar.is_some() {
        return Err(format!("expected a scalar, got a vector with {} series", columns.len()));
    }
    let present: Vec<(&Labels, SampleValue)> =
        columns.iter().filter_map(|column| Some((&column.labels, value_at(column, step)?))).collect();
    for (position, (labels, value)) in present.iter().enumerate() {
        let found = eval.series.iter().position(|(expected, _)| expected == *labels);
        let Some(expected_position) = found else {
            return Err(format!("unexpected series {labels} with {}", format_value(value)));
        };
        if eval.is_ordered() && expected_position != position {
            return Err(format!("expected {labels} at position {expected_position}, found it at {position}"));
        }
        let expected = eval.series[expected_position].1.first();
        if !expected.is_some_and(|expected| matches_value(expected, value)) {
            return Err(format!(
                "expected {} for {labels}, got {}",
                format_expected(expected),
                format_value(value)
            ));
        }
    }
    match eval.series.iter().find(|(labels, _)| !present.iter().any(|(found, _)| found == &labels)) {
        Some((labels, _)) => Err(format!("expected series {labels} not found")),
        None => Ok(()),
    }
}

fn check_matrix(eval: &EvalCommand, series: &[(&Labels, SeriesPoints)]) -> Result<(), String> {
    if eval.is_ordered() || eval.scalar.is_some() {
        return Err("expected a vector or a scalar, got a matrix".to_owned());
    }
    if let Some(pair) = series.windows(2).find(|pair| pair[0].0 > pair[1].0) {
        return Err(format!("series are not sorted: {} comes after {}", pair[1].0, pair[0].0));
    }
    for (labels, points) in series {
        let found = eval.series.iter().find(|(expected, _)| expected == *labels);
        let Some((_, expected)) = found else {
            return Err(format!("unexpected series {labels} with {}", format_points(points)));
        };
        if expected.len() > eval.grid.steps() {
            return Err(format!(
                "script expects {} points for {labels}, but the query has fewer steps",
                expected.len()
            ));
        }
        let expected_points: Vec<_> = expected
            .iter()
            .enumerate()
            .filter(|(_, value)| value.value.is_some())
            .map(|(step, value)| (eval.grid.time(step), value))
            .collect();
        let is_match = expected_points.len() == points.len()
            && expected_points.iter().zip(points.iter()).all(|((t_ms, expected), sample)| {
                *t_ms == sample.t_ms && matches_value(expected, &sample.value)
            });
        if !is_match {
            let formatted = expected_points
                .iter()
                .map(|(t, v)| format!("{}@{t}", format_expected(Some(v))))
                .collect::<Vec<_>>();
            return Err(format!(
                "expected {} for {labels}, got {}",
                formatted.join(" "),
                format_points(points)
            ));
        }
    }
    match eval.series.iter().find(|(labels, _)| !series.iter().any(|(found, _)| found == &labels)) {
        Some((labels, _)) => Err(format!("expected series {labels} not found")),
        None => Ok(()),
    }
}

fn format_value(value: &SampleValue) -> String {
    match value {
        SampleValue::Float(value) => value.to_string(),
        SampleValue::Histogram(histogram) => format_test_expression(histogram),
    }
}

fn format_expected(expected: Option<&SequenceValue>) -> String {
    expected.and_then(|expected| expected.value.as_ref()).map_or_else(|| "nothing".to_owned(), format_value)
}

fn format_points(points: &SeriesPoints) -> String {
    points
        .iter()
        .map(|sample| format!("{}@{}", format_value(&sample.value), sample.t_ms))
        .collect::<Vec<_>>()
        .join(" ")
}

fn matches_value(expected: &SequenceValue, value: &SampleValue) -> bool {
    match (&expected.value, value) {
        (Some(SampleValue::Float(expected)), SampleValue::Float(value)) => {
            almost_equal(*expected, *value, TOLERANCE)
        }
        (Some(SampleValue::Histogram(expected_histogram)), SampleValue::Histogram(value)) => {
            matches_histogram(expected_histogram, value, expected.hint_is_set)
        }
        _ => false,
    }
}

fn matches_histogram(expected: &FloatHistogram, value: &FloatHistogram, with_hint: bool) -> bool {
    let compacted = |histogram: &FloatHistogram| {
        let mut histogram = histogram.clone();
        histogram::compact(&mut histogram);
        histogram
    };
    let (a, b) = (compacted(expected), compacted(value));
    let is_close = |a: f64, b: f64| almost_equal(a, b, TOLERANCE);
    let buckets_match = |spans: &[_], buckets: &[f64], other_spans: &[_], other_buckets: &[f64]| {
        let (a, b) = (expand_spans(spans, buckets), expand_spans(other_spans, other_buckets));
        a.len() == b.len() && a.iter().zip(&b).all(|((i, x), (j, y))| i == j && is_close(*x, *y))
    };
    a.schema == b.schema
        && is_close(a.count, b.count)
        && is_close(a.sum, b.sum)
        && a.zero_threshold == b.zero_threshold
        && is_close(a.zero_count, b.zero_count)
        && (!a.uses_custom_buckets() || a.custom_values == b.custom_values)
        && buckets_match(&a.positive_spans, &a.positive_buckets, &b.positive_spans, &b.positive_buckets)
        && buckets_match(&a.negative_spans, &a.negative_buckets, &b.negative_spans, &b.negative_buckets)
        && (!with_hint || a.counter_reset_hint == b.counter_reset_hint)
}
