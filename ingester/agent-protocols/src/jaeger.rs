//! Converts Jaeger's batches, in Thrift or protobuf, to OTLP spans.
//!
//! `thrift` and `protobuf` copy a span into an OTLP span literally: tags become attributes, logs become
//! unnamed events, and references become links. `convert` then interprets them, so that the result does not
//! depend on the encoding.

mod convert;
mod protobuf;
mod thrift;
mod thrift_reader;

pub use protobuf::decode_post_spans;
pub use thrift::{decode_datagram, decode_http_body};

#[cfg(test)]
mod tests;
