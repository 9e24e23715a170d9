//! Decoded native histograms, shared by the chunk decoder and the remote read client.

use crate::prompb::{Histogram, Span};

/// A native histogram as a reader sees it: populations by bucket index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReadHistogram {
    /// What is known of a counter reset before it: 0 nothing, 1 one happened, 2 none, 3 a gauge.
    pub hint: i32,
    /// Resolution.
    pub schema: i32,
    /// Half the width of the zero bucket.
    pub zero_threshold: f64,
    /// Population of the zero bucket.
    pub zero_count: f64,
    /// All observations.
    pub count: f64,
    /// Their sum.
    pub sum: f64,
    /// Populations of positive buckets by index.
    pub positive: Vec<(i32, f64)>,
    /// Populations of negative buckets by index.
    pub negative: Vec<(i32, f64)>,
    /// Custom bounds.
    pub custom_values: Vec<f64>,
}

/// Bucket indices with their populations.
pub(crate) fn buckets(
    spans: impl IntoIterator<Item = (i32, u32)>,
    populations: impl IntoIterator<Item = f64>,
) -> Vec<(i32, f64)> {
    let mut next = 0;
    let indices = spans.into_iter().flat_map(|(offset, length)| {
        let first = next + offset;
        next = first + length as i32;
        first..next
    });
    indices.zip(populations).collect()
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
