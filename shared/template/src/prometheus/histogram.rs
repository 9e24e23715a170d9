//! Native histograms as template values.

use std::fmt::Write as _;
use std::sync::Arc;

use tricord_model::FloatHistogram;
use tricord_series::histogram::{Bucket, all_buckets, format_test_expression};

use super::Function;
use crate::float;
use crate::value::{IntKind, TemplateObject, Value};

pub(super) static METHODS: &[Function] = &[
    Function::new("TestExpression", &[], |env, args| match args.get(0).as_object::<HistogramObject>() {
        Some(histogram) => env.text_result(format_test_expression(&histogram.0)),
        None => Ok(Value::Missing),
    }),
    Function::new("UsesCustomBuckets", &[], |_, args| {
        let histogram = args.get(0).as_object::<HistogramObject>();
        Ok(Value::Bool(histogram.is_some_and(|histogram| histogram.0.uses_custom_buckets())))
    }),
];

/// Prometheus' `*histogram.FloatHistogram`.
#[derive(Debug)]
pub(super) struct HistogramObject(pub(super) Arc<FloatHistogram>);

impl TemplateObject for HistogramObject {
    fn type_name(&self) -> &'static str {
        "*histogram.FloatHistogram"
    }

    fn field(&self, name: &str) -> Option<(Value<'static>, bool)> {
        let histogram = &self.0;
        let value = match name {
            "Count" => Value::Float(histogram.count),
            "Sum" => Value::Float(histogram.sum),
            "ZeroCount" => Value::Float(histogram.zero_count),
            "ZeroThreshold" => Value::Float(histogram.zero_threshold),
            "Schema" => Value::Int(histogram.schema.into(), IntKind::Int32),
            "PositiveBuckets" => float_list(&histogram.positive_buckets),
            "NegativeBuckets" => float_list(&histogram.negative_buckets),
            "CustomValues" => float_list(&histogram.custom_values),
            _ => return None,
        };
        Some((value, false))
    }

    fn to_text(&self) -> Option<String> {
        Some(format_histogram(&self.0))
    }
}

fn float_list(floats: &[f64]) -> Value<'static> {
    Value::list("[]float64", floats.iter().copied().map(Value::Float).collect())
}

/// Formats a histogram as Prometheus does, such as `{count:2, sum:3, (1,2]:2}`.
fn format_histogram(histogram: &FloatHistogram) -> String {
    let format_float = |value| float::format(value, 'g', None);
    // List the buckets without the zero bucket, so that its neighbors keep their own boundaries. The zero
    // bucket is inserted afterwards.
    let without_zero_bucket = FloatHistogram { zero_threshold: 0.0, zero_count: 0.0, ..histogram.clone() };
    let mut buckets = all_buckets(&without_zero_bucket);
    let zero = Bucket {
        lower: -histogram.zero_threshold,
        upper: histogram.zero_threshold,
        lower_inclusive: true,
        upper_inclusive: true,
        count: histogram.zero_count,
    };
    buckets.insert(histogram.negative_buckets.len().min(buckets.len()), zero);
    let mut out = format!("{{count:{}, sum:{}", format_float(histogram.count), format_float(histogram.sum));
    for bucket in buckets.iter().filter(|bucket| bucket.count != 0.0) {
        let open = if bucket.lower_inclusive { '[' } else { '(' };
        let close = if bucket.upper_inclusive { ']' } else { ')' };
        let (lower, upper, count) =
            (format_float(bucket.lower), format_float(bucket.upper), format_float(bucket.count));
        // Writing to a `String` cannot fail.
        let _ = write!(out, ", {open}{lower},{upper}{close}:{count}");
    }
    out.push('}');
    out
}
