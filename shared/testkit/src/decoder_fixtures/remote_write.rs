//! Remote write requests. The 1.0 messages that contain labels differ from those of [`crate::prompb`] only in the
//! type of a label.

use prost::Message;

pub use crate::prompb::{
    ExemplarV2, Histogram, MetadataV2, MetricMetadata, Sample, Span, TimeSeriesV2, WriteRequestV2,
};

#[derive(Clone, PartialEq, Message)]
pub struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub timeseries: Vec<TimeSeries>,
    #[prost(message, repeated, tag = "3")]
    pub metadata: Vec<MetricMetadata>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub exemplars: Vec<Exemplar>,
    #[prost(message, repeated, tag = "4")]
    pub histograms: Vec<Histogram>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Label {
    /// Bytes instead of a string, so that tests can send invalid UTF-8.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Exemplar {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    #[prost(double, tag = "2")]
    pub value: f64,
    #[prost(int64, tag = "3")]
    pub timestamp: i64,
}

pub fn labels(pairs: &[(&str, &str)]) -> Vec<Label> {
    pairs
        .iter()
        .map(|(name, value)| Label { name: name.as_bytes().to_vec(), value: value.as_bytes().to_vec() })
        .collect()
}

pub fn float_sample(timestamp: i64, value: f64) -> Sample {
    Sample::new(timestamp, value)
}

pub fn integer_histogram() -> Histogram {
    Histogram {
        count_int: Some(8),
        sum: Some(4.5),
        schema: 3,
        zero_threshold: 0.001,
        zero_count_int: Some(1),
        positive_spans: vec![Span { offset: -2, length: 2 }, Span { offset: 3, length: 1 }],
        positive_deltas: vec![1, 2, -2],
        negative_spans: vec![Span { offset: 0, length: 1 }],
        negative_deltas: vec![2],
        reset_hint: 2,
        timestamp: 99,
        start_timestamp: 11,
        ..Histogram::default()
    }
}

pub fn symbols(strings: &[&str]) -> Vec<String> {
    strings.iter().map(|text| (*text).to_owned()).collect()
}
