//! Decodes the gRPC messages of SkyWalking agents (protocol version 3).
//!
//! A segment holds the spans of one trace in one thread, numbered from zero. A span ID is a hash of the segment
//! ID and that number. References and log records repeat both values, so segments can arrive in any order and
//! at any ingester.

mod instance;
mod jvm;
mod logs;
mod meters;
mod segments;
mod span_attributes;
mod tags;
#[cfg(test)]
mod tests;

pub use instance::{decode_keep_alive, decode_properties};
pub use jvm::decode_jvm_metrics;
pub use logs::LogDecoder;
pub use meters::MeterDecoder;
pub use segments::{decode_segment, decode_segment_collection};

/// Estimated memory of a span, an event, a link or a metric, without its tags.
const ITEM_BYTES: usize = 640;
