//! The input and the counters of the integrity checks that each signal implements.

use std::sync::atomic::AtomicU64;

use serde::Serialize;
use tricord_model::{ShardId, Tenant};

use super::cache::ReadCache;
use super::reader::{DiskReadContext, GenerationReader};
use crate::manifest::ManifestEntry;

/// Counts of the items that a check verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckStats {
    /// WAL segments.
    pub log_segments: u64,
    /// WAL entries.
    pub log_entries: u64,
    /// Shards that have state rows.
    pub shards: u64,
    /// State rows.
    pub rows: u64,
    /// Generations, counted once per shard.
    pub windows: u64,
    /// Series in those generations.
    pub series: u64,
    /// Samples in those generations.
    pub samples: u64,
    /// Spans in those generations.
    pub spans: u64,
    /// Log records in those generations.
    pub logs: u64,
    /// Profiles in those generations.
    pub profiles: u64,
}

/// One tenant's data in a generation that is being checked.
pub(crate) struct StoredTenant<'a> {
    pub(crate) window_ms: i64,
    pub(crate) entry: ManifestEntry,
    pub(crate) window_len_ms: i64,
    pub(crate) context: DiskReadContext<'a>,
    pub(crate) shard: ShardId,
    pub(crate) tenant: &'a Tenant,
    pub(crate) cache: &'a ReadCache,
    pub(crate) bytes_read: &'a AtomicU64,
}

impl<'a> StoredTenant<'a> {
    pub(crate) fn reader(&self) -> GenerationReader<'a> {
        GenerationReader::new(
            self.context,
            self.cache,
            (self.window_ms, self.entry),
            self.shard,
            self.tenant,
            self.bytes_read,
        )
    }

    /// Returns the time range of the generation in milliseconds.
    pub(crate) fn range(&self) -> std::ops::Range<i64> {
        let len_ms = self.window_len_ms.saturating_mul(i64::from(self.entry.window_count));
        self.window_ms..self.window_ms.saturating_add(len_ms)
    }
}
