//! Native histograms as template values.

use std::sync::Arc;

use tricord_model::FloatHistogram;
use tricord_series::histogram::{format_histogram, format_test_expression};

use super::Function;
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
