//! Windows on disk.
//!
//! A flush writes the shards' data for one time window to RocksDB as an immutable generation of SST files.
//! Compaction combines generations into longer ones, and retention drops them entirely. A generation is
//! visible to a shard only if the shard has a manifest entry for it.

pub(crate) mod cache;
pub(crate) mod cache_warmup;
pub(crate) mod classes;
pub(crate) mod compact;
pub(crate) mod disk;
pub(crate) mod flush;
pub(crate) mod generations;
pub(crate) mod keys;
pub(crate) mod manifest;
pub(crate) mod retention;
pub(crate) mod source;
