//! Storage of a data node: the log, the head in memory, and windows in RocksDB.
//!
//! A write goes `validate` (primary only) → `append` (log, durable, then the head) → `commit` → `flush` (a window becomes
//! sorted files in RocksDB). A [`Reader`] sees head and files as one. Everything is synchronous and thread-safe; time
//! is an argument. Who the primary is, and when an entry is committed, is decided elsewhere.
//! docs/internals/format.md describes every key and block.

pub mod block;
pub mod columns;
mod config;
mod durable;
mod error;
pub mod events;
mod format;
mod locks;
pub mod logs;
mod maintain;
pub mod metrics;
mod open;
mod parallel;
mod reader;
mod recovery;
mod replay;
mod shard;
mod signal;
mod snapshot;
mod store;
mod store_core;
pub mod traces;
pub mod wal;
mod window;

#[cfg(test)]
mod tests;

pub use crate::config::{
    ClassStats, CleanReport, Counts, Entry, FlushReport, FsyncMode, MergeReport, Position, Progress,
    SeriesRoom, StoreConfig, StoreStats, Validated,
};
pub use crate::error::Error;
pub use crate::format::{DENSE_SINCE, LOGS_SINCE, SAMPLES_SINCE};
pub use crate::reader::Reader;
#[doc(hidden)]
pub use crate::recovery::check::read_entry;
pub use crate::recovery::check::{CheckProgress, CheckReport, Finding, Looked, check};
pub use crate::snapshot::send::SnapshotChunks;
pub use crate::store::Store;
