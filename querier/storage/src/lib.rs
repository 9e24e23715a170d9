//! The storage engine of a data node: the WAL, the in-memory head, and time windows in RocksDB.
//!
//! [`Store`] is the API. A write passes through four steps: the primary validates it, every replica appends
//! it to the WAL and applies it to the head once it is durable, the entry is committed, and a flush writes
//! its window to RocksDB as SST files. Compaction later combines finished windows into longer ones, and
//! retention drops entire windows. Old days can move to object storage (`cold`). A [`StoreReader`] gives one view of the head and the files.
//!
//! The crate is synchronous and thread-safe, and takes the current time as an argument. It does not decide
//! which replica is the primary or when an entry is committed.
//!
//! `docs/internals/storage.md` describes the design, and `docs/internals/format.md` every key and block.
//!
//! Each signal has its own module. `Flusher`, `Compactor` and `Recovery` share a `StoreCore` and keep their
//! own state private. `columns` has the column codecs, `metrics::downsampling` downsamples old series, and
//! `checkpoint` saves metric memtables to shorten WAL replay.

mod ballast;
pub mod block;
mod catalog;
mod checkpoint;
mod checksum;
mod cold;
pub mod columns;
mod config;
mod durable;
mod error;
mod expiry;
mod format;
mod locks;
pub mod log_block;
pub mod logs;
mod maintain;
mod memory;
pub mod metrics;
mod open;
mod parallel;
mod profiles;
mod reader;
mod recovery;
mod replay;
mod segments;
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

pub use crate::checksum::CHECKSUM_RANGE_MS;
pub use crate::cold::{
    BucketError, BucketFile, ColdBackupOptions, ColdBucket, ColdProgress, ColdReads, ColdStats, ColdUpload,
    SweepReport, shard_directory,
};
pub use crate::config::{
    ClassStats, CleanupReport, CompactionReport, FlushReport, FsyncMode, ReplayProgress, SeriesQuota,
    StoreConfig, StoreStats, ValidatedBatch, WalEntry, WalPosition, WriteCounts,
};
pub use crate::error::Error;
pub use crate::expiry::{ExpiryAges, ExpiryDecision, ExpiryTarget};
pub use crate::format::{
    ARCHIVES_SINCE, COLD_TIER_SINCE, DENSE_COLUMNS_SINCE, EXPIRY_SINCE, LOGS_SINCE, PROFILES_SINCE,
    TRACE_SAMPLING_SINCE,
};
pub use crate::memory::MemoryUsage;
pub use crate::profiles::ProfileVisitor;
pub use crate::reader::StoreReader;
#[doc(hidden)]
pub use crate::recovery::check::read_entry;
pub use crate::recovery::check::{CheckFinding, CheckProgress, CheckReport, CheckStats, check};
pub use crate::snapshot::send::SnapshotChunks;
pub use crate::store::Store;
