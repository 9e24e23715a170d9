//! Native histograms as a template prints them, and their fields.

use std::fmt::Write as _;

use tricord_model::FloatHistogram;
use tricord_promql::histogram::{Bucket, all_buckets};

use crate::float;
use crate::value::{Datum, Whole};

/// `{count:2, sum:3, (1,2]:2}`
pub(crate) fn describe(histogram: &FloatHistogram) -> String {
    let number = |value| float::format(value, 'g', None);
    // Without the zero bucket, so that those beside it keep their borders.
    let others = FloatHistogram { zero_threshold: 0.0, zero_count: 0.0, ..histogram.clone() };
    let mut buckets = all_buckets(&others);
    let zero = Bucket {
        lower: -histogram.zero_threshold,
        upper: histogram.zero_threshold,
        lower_inclusive: true,
        upper_inclusive: true,
        count: histogram.zero_count,
    };
    buckets.insert(histogram.negative_buckets.len().min(buckets.len()), zero);
    let mut out = format!("{{count:{}, sum:{}", number(histogram.count), number(histogram.sum));
    for bucket in buckets.iter().filter(|bucket| bucket.count != 0.0) {
        let open = if bucket.lower_inclusive { '[' } else { '(' };
        let close = if bucket.upper_inclusive { ']' } else { ')' };
        let (lower, upper, count) = (number(bucket.lower), number(bucket.upper), number(bucket.count));
        // Writing to a text cannot fail.
        let _ = write!(out, ", {open}{lower},{upper}{close}:{count}");
    }
    out.push('}');
    out
}

/// What templates can read of a histogram beside its text.
pub(crate) fn field(histogram: &FloatHistogram, name: &str) -> Option<Datum> {
    Some(match name {
        "Count" => Datum::Float(histogram.count),
        "Sum" => Datum::Float(histogram.sum),
        "ZeroCount" => Datum::Float(histogram.zero_count),
        "ZeroThreshold" => Datum::Float(histogram.zero_threshold),
        "Schema" => Datum::Whole(histogram.schema.into(), Whole::Int32),
        "PositiveBuckets" => Datum::Floats(histogram.positive_buckets.as_slice().into()),
        "NegativeBuckets" => Datum::Floats(histogram.negative_buckets.as_slice().into()),
        "CustomValues" => Datum::Floats(histogram.custom_values.as_slice().into()),
        _ => return None,
    })
}
