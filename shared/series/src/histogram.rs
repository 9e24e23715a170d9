//! Native histogram operations with Prometheus' semantics.
//!
//! The histogram type, its validation and its encoding are in `tricord_model`. Two histograms can differ in
//! resolution, zero bucket width and custom bounds, so binary operations first convert both to a common
//! layout.

mod arithmetic;
mod buckets;
mod compare;
mod hints;
mod quantile;
mod text;
mod trim;

use tricord_model::{BucketSpan, FloatHistogram};

pub use arithmetic::{CombineFlags, IncompatibleSchemas, add, divide, scale, subtract, to_schema};
pub use buckets::{Bucket, all_buckets};
pub use compare::{detect_reset, equals};
pub use hints::{set_reset_hints, stored_reset_hint, strip_buckets};
pub use quantile::{NanWarning, fraction, quantile, variance};
pub use text::{format_histogram, format_test_expression};
pub use trim::trim;

/// Pairs of bucket index and count, sorted by index.
pub type IndexedBuckets = Vec<(i32, f64)>;

/// Expands the spans of the positive or negative side into pairs of bucket index and count.
#[must_use]
pub fn expand_spans(spans: &[BucketSpan], buckets: &[f64]) -> IndexedBuckets {
    let mut out = Vec::with_capacity(buckets.len());
    let mut index = 0i32;
    let mut counts = buckets.iter();
    for span in spans {
        index = index.wrapping_add(span.offset);
        for value in counts.by_ref().take(span.length as usize) {
            out.push((index, *value));
            index = index.wrapping_add(1);
        }
    }
    out
}

/// Converts indexed buckets back to spans and counts. The inverse of [`expand_spans`].
pub fn build_spans(buckets: &[(i32, f64)]) -> (Vec<BucketSpan>, Vec<f64>) {
    let mut spans: Vec<BucketSpan> = Vec::new();
    let mut end = 0i32;
    for (index, _) in buckets {
        match spans.last_mut() {
            Some(span) if *index == end => span.length += 1,
            Some(_) => spans.push(BucketSpan { offset: index.wrapping_sub(end), length: 1 }),
            None => spans.push(BucketSpan { offset: *index, length: 1 }),
        }
        end = index.wrapping_add(1);
    }
    (spans, buckets.iter().map(|(_, value)| *value).collect())
}

/// Drops empty buckets.
pub fn compact(histogram: &mut FloatHistogram) {
    let drop_empty = |spans: &mut Vec<BucketSpan>, buckets: &mut Vec<f64>| {
        let mut all = expand_spans(spans, buckets);
        all.retain(|(_, count)| *count != 0.0);
        (*spans, *buckets) = build_spans(&all);
    };
    drop_empty(&mut histogram.positive_spans, &mut histogram.positive_buckets);
    drop_empty(&mut histogram.negative_spans, &mut histogram.negative_buckets);
}

/// Returns the number of float samples that a histogram counts as: its size in bytes divided by 16, the size
/// of a float sample.
#[inline]
pub fn sample_weight(histogram: &FloatHistogram) -> u64 {
    let words = histogram.positive_spans.len()
        + histogram.negative_spans.len()
        + histogram.positive_buckets.len()
        + histogram.negative_buckets.len()
        + histogram.custom_values.len();
    (168 + 8 * words as u64 + 8) / 16
}

/// Returns whether the span lengths add up to the number of buckets. All operations in this module preserve
/// this invariant.
pub fn is_well_formed(histogram: &FloatHistogram) -> bool {
    let span_length = |spans: &[BucketSpan]| spans.iter().map(|span| span.length as usize).sum::<usize>();
    span_length(&histogram.positive_spans) == histogram.positive_buckets.len()
        && span_length(&histogram.negative_spans) == histogram.negative_buckets.len()
}

/// Adds two histograms, using the lower resolution, the wider zero bucket and the intersection of the custom
/// bounds. Returns `None` if one has exponential buckets and the other has custom buckets.
#[must_use]
pub fn checked_sum(left: &FloatHistogram, right: &FloatHistogram) -> Option<FloatHistogram> {
    let mut sum = left.clone();
    add(&mut sum, right).ok().map(|_| sum)
}
