//! Scans scrape responses in the Prometheus text format, OpenMetrics and delimited protobuf.
//!
//! A target exposes nearly the same series on every scrape, so [`scan`] only locates the text of each series
//! and parses its value. The caller caches series by that text and calls [`parse_series`] on a cache miss.
//! Unlike the other decoders, the scanner stops at the first error, because an invalid response fails the
//! whole scrape.

mod lines;
mod native_histogram;
mod protobuf;
mod series_text;

use tricord_model::{Exemplar, MetricMetadata, SampleValue};

pub use series_text::{normalize_bucket_bound, normalize_buckets, parse_series};
pub use tricord_ingest_types::{ExpositionFormat, ExpositionOptions};

/// A sample in a scrape response.
#[derive(Clone, Debug)]
pub struct ExposedSample<'a> {
    /// The series as text, such as `name{a="b"}`, exactly as exposed and not validated. For protobuf, the
    /// text is generated.
    pub series: &'a [u8],
    /// The value.
    pub value: SampleValue,
    /// The timestamp, if the target exposed one.
    pub timestamp_ms: Option<i64>,
    /// The exemplars. An exemplar that was exposed without a timestamp has the scan's `now_ms`.
    pub exemplars: &'a [Exemplar],
}

/// Receives the contents of a scrape response.
pub trait ExpositionVisitor {
    /// Receives a sample.
    ///
    /// # Errors
    /// A reason to stop the scan.
    fn sample(&mut self, sample: ExposedSample<'_>) -> Result<(), String>;
    /// Returns whether to report metadata. If false, comments are skipped without parsing.
    fn wants_metadata(&self) -> bool;
    /// Receives the metadata of a metric family.
    fn metadata(&mut self, family: &str, metadata: MetricMetadata);
}

/// Passes the samples and metadata of a scrape response to `visitor`. Does not allocate for a float sample
/// without exemplars.
///
/// # Errors
/// The first syntax error or error of the visitor, with its line or metric family.
pub fn scan(
    body: &[u8],
    format: ExpositionFormat,
    options: &ExpositionOptions,
    now_ms: i64,
    visitor: &mut impl ExpositionVisitor,
) -> Result<(), String> {
    match format {
        ExpositionFormat::Text => lines::scan(body, false, now_ms, visitor),
        ExpositionFormat::OpenMetrics => lines::scan(body, true, now_ms, visitor),
        ExpositionFormat::Protobuf => protobuf::scan(body, options, now_ms, visitor),
    }
}

#[cfg(test)]
mod tests;
