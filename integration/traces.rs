//! Tests of trace ingestion, TraceQL and the Tempo, Jaeger and Zipkin APIs.

pub(crate) mod apis;
mod encodings;
mod erasure;
mod filters;
mod grpc;
mod large_traces;
pub(crate) mod sampling;
mod search;
pub(crate) mod span_metrics;
mod tempo_compat;
