//! Windows on disk: what a shard got in a stretch of time becomes a generation of sorted files in RocksDB, and generations
//! are merged into longer ones.

pub(crate) mod cache;
pub(crate) mod classes;
pub(crate) mod compact;
pub(crate) mod disk;
pub(crate) mod flush;
pub(crate) mod generations;
pub(crate) mod keys;
pub(crate) mod manifest;
pub(crate) mod retention;
pub(crate) mod source;
pub(crate) mod warm;
