//! Readers and writers of one generation. Each signal extends them with methods for its own keys.
//!
//! A flush writes the shards' data for one time window to RocksDB as an immutable generation of SST files.
//! Compaction combines generations into longer ones, and retention drops them entirely. A generation is
//! visible to a shard only if the shard has a manifest entry for it.

pub(crate) mod cache;
pub(crate) mod catalog;
mod check;
mod compaction_writer;
pub(crate) mod corruption;
pub(crate) mod flush_writer;
mod reader;
pub(crate) mod source;
pub(crate) mod sst_writer;
pub(crate) mod staged_files;

pub(crate) use cache::{CacheKeyKind, CacheWeight, ReadCache};
pub use check::CheckStats;
pub(crate) use check::StoredTenant;
pub(crate) use compaction_writer::{CompactionInput, CompactionWriter, ThrottleFn};
pub(crate) use flush_writer::{FlushJob, FlushWriter};
pub(crate) use reader::{DiskReadContext, GenerationReader, IoPolicy, LiveGenerations};
pub(crate) use source::{GenerationCursor, GenerationSource, StoredValue};
