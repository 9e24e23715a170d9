//! Encodes Prometheus remote write 2.0 requests with floats, native histograms and start timestamps.

use std::collections::HashMap;

use anyhow::Result;
use prost::Message;
use tricord_model::{BucketSpan, FloatHistogram, Labels, SampleValue, SeriesPoints};

use crate::prompb::{Histogram, Sample, Span, TimeSeriesV2, WriteRequestV2, snappy_compress};

/// The interned strings of a request. The first symbol is the empty string.
struct SymbolTable {
    strings: Vec<String>,
    indices: HashMap<String, u32>,
}

impl SymbolTable {
    fn new() -> Self {
        Self { strings: vec![String::new()], indices: HashMap::from([(String::new(), 0)]) }
    }

    fn intern(&mut self, text: &str) -> u32 {
        *self.indices.entry(text.to_owned()).or_insert_with(|| {
            self.strings.push(text.to_owned());
            self.strings.len() as u32 - 1
        })
    }
}

/// Encodes a remote write 2.0 request as Snappy-compressed protobuf. Histograms with integer counts are sent
/// as integer histograms, as most clients do, and the rest as float histograms. The floats and histograms of
/// a series go in separate messages.
///
/// # Errors
/// Fails if the request is too large for Snappy.
pub fn remote_write_v2_body(series: &[(Labels, SeriesPoints)]) -> Result<Vec<u8>> {
    let mut symbols = SymbolTable::new();
    let mut timeseries = Vec::new();
    for (labels, points) in series {
        let labels_refs: Vec<u32> =
            labels.iter().flat_map(|(name, value)| [name, value]).map(|text| symbols.intern(text)).collect();
        let (mut samples, mut histograms) = (Vec::new(), Vec::new());
        for sample in points.iter() {
            let (timestamp, start_timestamp) = (sample.t_ms, sample.start_ms);
            match sample.value {
                SampleValue::Float(value) => {
                    samples.push(Sample { value: Some(value), timestamp, start_timestamp });
                }
                SampleValue::Histogram(histogram) => {
                    histograms.push(Histogram {
                        timestamp,
                        start_timestamp,
                        ..histogram_to_proto(&histogram)
                    });
                }
            }
        }
        for (samples, histograms) in [(samples, vec![]), (vec![], histograms)] {
            if samples.len() + histograms.len() > 0 {
                let labels_refs = labels_refs.clone();
                timeseries.push(TimeSeriesV2 { labels_refs, samples, histograms, ..TimeSeriesV2::default() });
            }
        }
    }
    let request = WriteRequestV2 { symbols: symbols.strings, timeseries };
    snappy_compress(&request.encode_to_vec())
}

fn histogram_to_proto(histogram: &FloatHistogram) -> Histogram {
    let spans = |spans: &[BucketSpan]| {
        spans.iter().map(|span| Span { offset: span.offset, length: span.length }).collect()
    };
    let base = Histogram {
        sum: Some(histogram.sum),
        schema: histogram.schema,
        zero_threshold: histogram.zero_threshold,
        negative_spans: spans(&histogram.negative_spans),
        positive_spans: spans(&histogram.positive_spans),
        reset_hint: histogram.counter_reset_hint as i32,
        custom_values: histogram.custom_values.clone(),
        ..Histogram::default()
    };
    if is_integer_histogram(histogram) {
        return Histogram {
            count_int: Some(histogram.count as u64),
            zero_count_int: Some(histogram.zero_count as u64),
            negative_deltas: deltas(&histogram.negative_buckets),
            positive_deltas: deltas(&histogram.positive_buckets),
            ..base
        };
    }
    Histogram {
        count_float: Some(histogram.count),
        zero_count_float: Some(histogram.zero_count),
        negative_counts: histogram.negative_buckets.clone(),
        positive_counts: histogram.positive_buckets.clone(),
        ..base
    }
}

/// Returns whether the bucket counts are integers that sum to the total count, as an integer histogram
/// requires.
fn is_integer_histogram(histogram: &FloatHistogram) -> bool {
    let buckets = histogram.positive_buckets.iter().chain(&histogram.negative_buckets);
    let mut counts = buckets.chain([&histogram.zero_count]);
    let is_integer = |count: &f64| count.fract() == 0.0 && (0.0..1e15).contains(count);
    is_integer(&histogram.count)
        && counts.clone().all(is_integer)
        && counts.by_ref().sum::<f64>() == histogram.count
}

/// Delta-encodes bucket counts.
fn deltas(counts: &[f64]) -> Vec<i64> {
    let mut previous = 0;
    let difference = |count: &f64| {
        let current = *count as i64;
        let delta = current - previous;
        previous = current;
        delta
    };
    counts.iter().map(difference).collect()
}
