//! The messages of Prometheus remote write 1.0, for the commands that send samples.
//!
//! This is a separate crate so that the development build can optimize the encoder. Without that, encoding takes half of
//! the CPU time of the demo's startup.

#![expect(missing_docs, reason = "the messages mirror the protobuf schema of Prometheus")]

use prost::Message;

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
    /// Returns the request body: the message in a Snappy block.
    ///
    /// # Errors
    /// Fails if the message is larger than 4 GiB.
    pub fn to_body(&self) -> Result<Vec<u8>, snap::Error> {
        snap::raw::Encoder::new().compress_vec(&self.encode_to_vec())
    }
}
