//! Decoded native histograms, shared by the chunk decoder and the remote read client.

use crate::prompb::{Histogram, Span};

/// A decoded native histogram, with absolute counts by bucket index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReadHistogram {
    /// Counter reset hint: 0 is unknown, 1 is a reset, 2 is no reset, and 3 is a gauge histogram.
    pub hint: i32,
    /// The schema, which determines the bucket resolution.
    pub schema: i32,
    /// Half the width of the zero bucket.
    pub zero_threshold: f64,
    /// Number of observations in the zero bucket.
    pub zero_count: f64,
    /// Total number of observations.
    pub count: f64,
    /// Sum of all observations.
    pub sum: f64,
    /// Index and count of each positive bucket.
    pub positive: Vec<(i32, f64)>,
    /// Index and count of each negative bucket.
    pub negative: Vec<(i32, f64)>,
    /// Upper bounds of custom buckets.
    pub custom_values: Vec<f64>,
}

/// Expands `(offset, length)` spans into bucket indices and pairs them with `counts`.
pub(crate) fn buckets(
    spans: impl IntoIterator<Item = (i32, u32)>,
    counts: impl IntoIterator<Item = f64>,
) -> Vec<(i32, f64)> {
    let mut next = 0;
    let indices = spans.into_iter().flat_map(|(offset, length)| {
        let first = next + offset;
        next = first + length as i32;
        first..next
    });
    indices.zip(counts).collect()
}

impl From<Histogram> for ReadHistogram {
    fn from(h: Histogram) -> Self {
        let spans = |spans: Vec<Span>| spans.into_iter().map(|span| (span.offset, span.length));
        Self {
            hint: h.reset_hint,
            schema: h.schema,
            zero_threshold: h.zero_threshold,
            zero_count: h.zero_count_float.unwrap_or_default(),
            count: h.count_float.unwrap_or_default(),
            sum: h.sum.unwrap_or_default(),
            positive: buckets(spans(h.positive_spans), h.positive_counts),
            negative: buckets(spans(h.negative_spans), h.negative_counts),
            custom_values: h.custom_values,
        }
    }
}
