//! Encodes remote write requests: a `prometheus.WriteRequest` in a Snappy block.

#![expect(missing_docs, reason = "the messages mirror the protobuf schema of Prometheus")]

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use prost::Message;
use tricord_model::{Labels, SampleValue};

#[derive(Clone, PartialEq, Message)]
pub struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub series: Vec<TimeSeries>,
    #[prost(message, repeated, tag = "3")]
    pub metadata: Vec<ProtoMetadata>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<ProtoLabel>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<ProtoSample>,
    #[prost(message, repeated, tag = "3")]
    pub exemplars: Vec<ProtoExemplar>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ProtoLabel {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct ProtoSample {
    // Optional, because protobuf would otherwise omit -0 as the default value.
    #[prost(double, optional, tag = "1")]
    pub value: Option<f64>,
    #[prost(int64, tag = "2")]
    pub t_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct ProtoExemplar {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<ProtoLabel>,
    #[prost(double, tag = "2")]
    pub value: f64,
    #[prost(int64, tag = "3")]
    pub t_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct ProtoMetadata {
    /// A value of `prometheus.MetricMetadata.MetricType`.
    #[prost(int32, tag = "1")]
    pub metric_type: i32,
    #[prost(string, tag = "2")]
    pub family: String,
    #[prost(string, tag = "4")]
    pub help: String,
    #[prost(string, tag = "5")]
    pub unit: String,
}

impl WriteRequest {
    /// Returns the request body.
    pub fn to_body(&self) -> Result<Vec<u8>> {
        snap::raw::Encoder::new()
            .compress_vec(&self.encode_to_vec())
            .context("cannot compress the remote write request")
    }
}

/// Encodes samples as a remote write request body. The samples of each series must be in timestamp order.
pub fn encode_request(samples: &[(Labels, tricord_model::Sample)]) -> Result<Vec<u8>> {
    let mut series: BTreeMap<&Labels, Vec<ProtoSample>> = BTreeMap::new();
    for (labels, sample) in samples {
        // Histograms never occur here, because they cannot be rebuilt from JSON query responses.
        if let SampleValue::Float(value) = sample.value {
            series.entry(labels).or_default().push(ProtoSample { value: Some(value), t_ms: sample.t_ms });
        }
    }
    let label = |(name, value): (&str, &str)| ProtoLabel { name: name.to_owned(), value: value.to_owned() };
    let series = series.into_iter().map(|(labels, samples)| TimeSeries {
        labels: labels.iter().map(label).collect(),
        samples,
        exemplars: Vec::new(),
    });
    WriteRequest { series: series.collect(), metadata: Vec::new() }.to_body()
}

/// Decodes a request body into the metric name, timestamp and value bits of each sample.
#[cfg(test)]
pub(crate) fn decode_request(body: &[u8]) -> Vec<(String, i64, u64)> {
    let request = WriteRequest::decode(&*snap::raw::Decoder::new().decompress_vec(body).unwrap()).unwrap();
    let series_samples = |series: TimeSeries| {
        let name = series.labels.iter().find(|label| label.name == tricord_model::METRIC_NAME).unwrap();
        let name = name.value.clone();
        series
            .samples
            .into_iter()
            .map(move |sample| (name.clone(), sample.t_ms, sample.value.unwrap().to_bits()))
    };
    request.series.into_iter().flat_map(series_samples).collect()
}

#[cfg(test)]
mod tests {
    use tricord_model::STALE_NAN;

    use super::*;

    #[test]
    fn groups_samples_by_series_and_preserves_float_bits() {
        let labels = |name| Labels::from_pairs([("__name__", name), ("a", "b")]);
        let sample = |name, t_ms, value| (labels(name), tricord_model::Sample::float(t_ms, value));
        let encoded =
            encode_request(&[sample("y", 1, -0.0), sample("x", 1, 2.0), sample("y", 2, STALE_NAN)]).unwrap();
        let expected = [("x", 1, 2.0_f64), ("y", 1, -0.0), ("y", 2, STALE_NAN)];
        assert_eq!(
            decode_request(&encoded),
            expected.map(|(name, t_ms, value)| (name.to_owned(), t_ms, value.to_bits()))
        );
    }
}
