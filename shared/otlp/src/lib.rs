//! The structure of OTLP messages, and their canonical encoding.
//!
//! Protobuf has many encodings of the same content. The OpenTelemetry Collector writes fields in reverse order, and
//! some SDKs write empty fields that others omit. Tricord stores and compares spans as bytes, so it first converts
//! them with [`canonicalize`].

mod canonical;
pub mod schema;

pub use canonical::{canonical_bytes, canonicalize};

/// Maximum message nesting depth. Each list or map in an attribute value uses up to three levels.
pub const MAX_DEPTH: u32 = 96;
