//! Decodes the gRPC messages of Pinpoint agents.
//!
//! A Pinpoint span is one request in one process, and its span events are the calls made for that request. Both
//! become OTLP spans. Events that are asynchronous or overflow the agent's buffer arrive separately, in chunks.
//! All IDs are hashes of values that every message repeats, so the tree needs no state.
//!
//! Messages refer to methods, SQL statements and exception classes by number. Decoding therefore has two steps:
//! [`collect_keys`] lists the metadata that a message needs, and the caller looks it up and passes it to
//! [`decode_span_message`] in an [`Agent`].

mod attributes;
mod event_tree;
mod exceptions;
mod metadata;
mod service_type;
mod spans;
mod stats;
mod transaction;

pub use exceptions::decode_exceptions;
pub use metadata::{Agent, MetadataKey, MetadataKind, decode_metadata};
pub use spans::{collect_keys, decode_span_batch, decode_span_message};
pub use stats::decode_stats;
