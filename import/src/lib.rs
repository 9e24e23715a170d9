//! Readers for the metric history of other systems, used by `tricord import`.
//!
//! A reader ([`TsdbSource`], [`remote_read`] or [`json_lines`]) passes series to a [`RequestBatcher`], which
//! filters them and encodes remote write requests. Each request carries the [`SourcePosition`] at which the
//! import can resume once that request and all earlier ones are acknowledged, and a [`probe`] of its samples to
//! read back.
//!
//! A data node keeps a memtable for each window that receives samples. Sources are therefore read in time
//! slices, oldest first, rather than series by series.
//!
//! The crate is synchronous and reads no clock. Every length in the input is checked before memory is
//! allocated for it.

mod batcher;
mod error;
mod filter;
pub mod json_lines;
pub mod probe;
pub mod remote_read;
mod time_series;
mod tsdb;

pub use batcher::{RequestBatcher, SourcePosition, WriteBatch};
pub use error::Error;
pub use filter::{HaReplicas, SeriesFilter};
pub use tsdb::TsdbSource;
