//! The protobuf messages of Prometheus remote write. Version 2.0 and remote read reuse messages of version 1.0.

#![allow(missing_docs, reason = "the protocol defines these fields")]

use anyhow::{Context, Result};
use prost::Message;
use tricord_remote_write::WriteRequest;
pub use tricord_remote_write::{Exemplar, Histogram, Label, MetricMetadata, Sample, Span, TimeSeries};

/// Encodes a remote write 1.0 request as Snappy-compressed protobuf.
///
/// # Errors
/// Fails if the request is too large for Snappy.
pub fn write_request_body(timeseries: Vec<TimeSeries>) -> Result<Vec<u8>> {
    WriteRequest { timeseries, metadata: Vec::new() }.to_body().context("snappy")
}

/// Compresses an encoded request in the Snappy block format.
///
/// # Errors
/// Fails if the request is too large for Snappy.
pub fn snappy_compress(encoded: &[u8]) -> Result<Vec<u8>> {
    snap::raw::Encoder::new().compress_vec(encoded).context("snappy")
}

/// `io.prometheus.write.v2.Request`, remote write 2.0.
#[derive(Clone, PartialEq, Message)]
pub struct WriteRequestV2 {
    #[prost(string, repeated, tag = "4")]
    pub symbols: Vec<String>,
    #[prost(message, repeated, tag = "5")]
    pub timeseries: Vec<TimeSeriesV2>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TimeSeriesV2 {
    #[prost(uint32, repeated, tag = "1")]
    pub labels_refs: Vec<u32>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub histograms: Vec<Histogram>,
    #[prost(message, repeated, tag = "4")]
    pub exemplars: Vec<ExemplarV2>,
    #[prost(message, optional, tag = "5")]
    pub metadata: Option<MetadataV2>,
    #[prost(int64, tag = "6")]
    pub created_timestamp: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct ExemplarV2 {
    #[prost(uint32, repeated, tag = "1")]
    pub labels_refs: Vec<u32>,
    #[prost(double, tag = "2")]
    pub value: f64,
    #[prost(int64, tag = "3")]
    pub timestamp: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct MetadataV2 {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint32, tag = "3")]
    pub help_ref: u32,
    #[prost(uint32, tag = "4")]
    pub unit_ref: u32,
}
