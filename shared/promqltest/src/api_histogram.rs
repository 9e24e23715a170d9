//! Reduces histograms to what the HTTP API exposes: the count, the sum and the populated buckets with their
//! boundaries. The API omits the span layout and the counter reset hint, so results received over HTTP are
//! compared in this form.

use std::sync::Arc;

use tricord_model::{BucketSpan, CUSTOM_BUCKETS_SCHEMA, FloatHistogram, Sample, SampleValue, SeriesPoints};

use crate::script::EvalCommand;
use tricord_promql::value::QueryValue;
use tricord_series::histogram::{Bucket, all_buckets};

/// Builds a histogram that is only meant for comparison. Its `custom_values` hold the boundaries and
/// inclusiveness flags of each populated bucket, so they are not necessarily ascending.
#[must_use]
pub fn api_histogram_from_buckets(count: f64, sum: f64, buckets: &[Bucket]) -> FloatHistogram {
    let populated = || buckets.iter().filter(|bucket| bucket.count != 0.0);
    let flag = |inclusive: bool| f64::from(u8::from(inclusive));
    let boundaries = |bucket: &Bucket| {
        [flag(bucket.lower_inclusive), bucket.lower, bucket.upper, flag(bucket.upper_inclusive)]
    };
    FloatHistogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count,
        sum,
        positive_spans: vec![BucketSpan { offset: 0, length: populated().count() as u32 }],
        positive_buckets: populated().map(|bucket| bucket.count).collect(),
        custom_values: populated().flat_map(boundaries).collect(),
        ..FloatHistogram::default()
    }
}

/// Reduces a histogram to what the HTTP API exposes.
#[must_use]
pub fn histogram_to_api_form(histogram: &FloatHistogram) -> FloatHistogram {
    api_histogram_from_buckets(histogram.count, histogram.sum, &all_buckets(histogram))
}

fn shared_api_histogram(histogram: &FloatHistogram) -> Arc<FloatHistogram> {
    Arc::new(histogram_to_api_form(histogram))
}

/// Reduces a query result to what the HTTP API exposes.
#[must_use]
pub fn value_to_api_form(mut value: QueryValue) -> QueryValue {
    match &mut value {
        QueryValue::Vector(columns) => {
            for (_, histogram) in columns.iter_mut().flat_map(|column| &mut column.histograms) {
                *histogram = shared_api_histogram(histogram);
            }
        }
        QueryValue::Matrix(series) => {
            for (_, points) in series {
                // The API also omits start timestamps.
                *points =
                    points.iter().map(|sample| Sample { start_ms: 0, ..sample }).collect::<SeriesPoints>();
                for (_, histogram) in &mut points.histograms {
                    *histogram = shared_api_histogram(histogram);
                }
            }
        }
        QueryValue::Scalar(_) | QueryValue::String(_) => {}
    }
    value
}

impl EvalCommand {
    /// Returns a copy whose expected histograms are reduced to what the HTTP API exposes.
    #[must_use]
    pub fn to_api_form(&self) -> Self {
        let mut eval = self.clone();
        for value in eval.series.iter_mut().flat_map(|(_, values)| values) {
            value.hint_is_set = false;
            if let Some(SampleValue::Histogram(histogram)) = &mut value.value {
                *histogram = shared_api_histogram(histogram);
            }
        }
        eval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_bucket_layouts_compare_equal() {
        let span = |offset: i32| vec![BucketSpan { offset, length: 2 }];
        let original = FloatHistogram {
            count: 3.0,
            positive_spans: span(0),
            positive_buckets: vec![0.0, 3.0],
            ..FloatHistogram::default()
        };
        let shifted =
            FloatHistogram { positive_spans: span(1), positive_buckets: vec![3.0, 0.0], ..original.clone() };
        assert_eq!(histogram_to_api_form(&original), histogram_to_api_form(&shifted));
        let extra_bucket = FloatHistogram { positive_buckets: vec![3.0, 1.0], ..shifted.clone() };
        assert_ne!(histogram_to_api_form(&extra_bucket), histogram_to_api_form(&shifted));
        let different_bucket = FloatHistogram { positive_spans: span(2), ..shifted.clone() };
        assert_ne!(histogram_to_api_form(&different_bucket), histogram_to_api_form(&shifted));
    }
}
