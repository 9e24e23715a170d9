//! Encodes data sets as remote write 1.0 requests, with floats and native histograms.

use std::collections::BTreeMap;

use anyhow::Result;
use tricord_testkit::prompb::{Histogram, Label, Sample, Span, TimeSeries, write_request_body};

use super::data::{DataSet, NativeHistogram, TestSeries};

/// Encodes a data set as one Snappy-compressed protobuf request.
pub(super) fn encode_write_request(data: &DataSet) -> Result<Vec<u8>> {
    write_request_body(data.0.iter().map(to_time_series).collect())
}

fn to_time_series(series: &TestSeries) -> TimeSeries {
    TimeSeries {
        labels: series.labels.iter().map(|(name, value)| Label::new(name, value)).collect(),
        samples: series.floats.iter().map(|(time_ms, value)| Sample::new(*time_ms, *value)).collect(),
        exemplars: Vec::new(),
        histograms: series
            .histograms
            .iter()
            .map(|(timestamp, value)| to_histogram(*timestamp, value))
            .collect(),
    }
}

fn to_histogram(timestamp: i64, value: &NativeHistogram) -> Histogram {
    let (negative_spans, negative_deltas) = encode_buckets(&value.negative);
    let (positive_spans, positive_deltas) = encode_buckets(&value.positive);
    Histogram {
        count_int: Some(value.count()),
        sum: Some(value.sum),
        schema: value.schema,
        zero_threshold: value.zero_threshold,
        zero_count_int: Some(value.zero_count),
        negative_spans,
        negative_deltas,
        positive_spans,
        positive_deltas,
        timestamp,
        ..Histogram::default()
    }
}

/// Encodes buckets as spans of adjacent indexes and delta-encoded counts.
fn encode_buckets(counts: &BTreeMap<i32, u64>) -> (Vec<Span>, Vec<i64>) {
    let (mut spans, mut deltas) = (Vec::<Span>::new(), Vec::new());
    let (mut next_index, mut previous_count) = (0, 0);
    for (index, count) in counts {
        match spans.last_mut() {
            Some(span) if *index == next_index => span.length += 1,
            _ => spans.push(Span { offset: index - next_index, length: 1 }),
        }
        deltas.push(*count as i64 - previous_count);
        (next_index, previous_count) = (index + 1, *count as i64);
    }
    (spans, deltas)
}
