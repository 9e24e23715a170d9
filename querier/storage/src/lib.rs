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
//! The modules form layers, and import nothing from a higher layer. From the bottom:
//!
//! 1. **Foundations**, which use no signal's code: the `codecs` and `event_columns`, the `wal`, the `keys` and
//!    the `manifest`, the readers and writers of one `generation`, `cold` objects, `tombstone`s, `catalog`
//!    records, in-memory `segments`, and the `ingest` interface.
//! 2. **Signals**: `metrics`, `traces`, `logs` with `log_block`, and `profiles`. Each has its memtable, blocks,
//!    flush, compaction, checks and the reads of one generation. No signal imports another.
//! 3. **`shard`**, the state that results from applying the WAL, with one table per signal in each memtable.
//! 4. **`store_core`**, which owns RocksDB, the WAL and the shards, and replays them.
//! 5. **Components**, which share the core and keep their own state private: `ledger`, `flusher`, `compactor`,
//!    `recovery`, and the query `reader`, which has one module per signal.
//! 6. **`store`**, the API.

mod catalog;
pub mod codecs;
mod cold;
mod compactor;
mod config;
mod disk_space;
mod durable;
mod error;
pub mod event_columns;
mod expiry;
mod fast_map;
mod flusher;
mod format;
mod generation;
mod ingest;
mod keys;
mod ledger;
pub mod log_block;
pub mod logs;
mod manifest;
pub mod metrics;
mod parallel;
mod profiles;
mod reader;
mod recovery;
mod segments;
mod shard;
mod signal;
mod store;
mod store_core;
mod tombstone;
pub mod traces;
pub mod wal;

#[cfg(test)]
mod tests;

pub use crate::catalog::resource_labels;
pub use crate::cold::{BucketFile, ColdBackupOptions, ColdBucket, ColdReads, shard_directory};
pub use crate::config::{
    ClassStats, CleanupReport, CompactionReport, FlushReport, FsyncMode, ReplayProgress, SeriesLimits,
    SeriesQuota, StoreConfig, StoreStats, ValidatedBatch, WalEntry, WalPosition, WriteCounts,
};
pub use crate::error::{BucketError, Error};
pub use crate::expiry::{ExpiryAges, ExpiryDecision, ExpiryTarget};
pub use crate::format::{CURRENT_FORMAT, OLDEST_FORMAT, PREVIOUS_FORMAT};
pub use crate::generation::CheckStats;
pub use crate::ingest::{RETRY_PERIOD_MS, RetryHashes};
pub use crate::reader::StoreReader;
pub use crate::reader::export::ExportedRecord;
pub use crate::reader::metrics::partition::SeriesPartition;
pub use crate::reader::profiles::ProfileVisitor;
pub use crate::reader::traces::span_batches::{SpanBatchVisitor, TraceLocator};
#[doc(hidden)]
pub use crate::recovery::check::read_entry;
pub use crate::recovery::check::{CheckFinding, CheckProgress, CheckReport, check};
pub use crate::store::Store;
pub use crate::store::checksum::CHECKSUM_RANGE_MS;
pub use crate::store::memory::MemoryUsage;
pub use crate::store::reshard::SharedState;
pub use crate::store::scrub::ScrubProgress;
pub use crate::store::snapshot::send::SnapshotChunks;
pub use crate::store::snapshot::stage::StagedSnapshot;
pub use crate::store::tiering::{ColdProgress, ColdStats, ColdUpload, SweepReport};
pub use crate::store_core::locks::ShardPin;
