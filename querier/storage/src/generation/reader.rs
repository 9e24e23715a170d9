//! Reads one tenant's data in one generation of a shard, and attributes corruption to that generation.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Instant;

use tricord_model::{ShardId, Tenant, format_timestamp};
use tricord_rocks::{RocksDb, ScanVisitor};

use super::cache::{CacheKeyBuilder, CacheKeyKind, ReadCache};
use super::corruption::CorruptionRegistry;
use super::source::{GenerationSource, StoredValue};
use crate::Error;
use crate::cold::reads::ReaderColdState;
use crate::cold::source::{ColdReadContext, ColdSource};
use crate::keys::{self, KeySection};
use crate::manifest::ManifestEntry;

/// The generations that the shards of a store currently list.
pub(crate) trait LiveGenerations: Sync {
    /// Returns whether a shard still lists a generation. Retention, compaction or a snapshot installation may
    /// remove it during a read, which is not corruption.
    fn is_live(&self, shard: ShardId, window_ms: i64, entry: &ManifestEntry) -> bool;
}

/// The store's resources that are needed to read generations.
#[derive(Clone, Copy)]
pub(crate) struct DiskReadContext<'a> {
    pub(crate) rocks: &'a RocksDb,
    /// `None` in an offline check, which reads no cold generations.
    pub(crate) cold: Option<ColdReadContext<'a>>,
    /// Records the corruption that a read finds.
    pub(crate) corruptions: &'a CorruptionRegistry,
    /// Used to check whether a generation is still live. If `None`, all generations are assumed to be live.
    pub(crate) shards: Option<&'a dyn LiveGenerations>,
    pub(crate) window_len_ms: i64,
    /// The I/O policy of the query. `None` for background work.
    pub(crate) io_policy: Option<&'a IoPolicy>,
}

impl<'a> DiskReadContext<'a> {
    /// Returns the storage that holds a shard's generation.
    pub(crate) fn source(
        &self,
        shard: ShardId,
        (window_ms, entry): (i64, ManifestEntry),
    ) -> GenerationSource<'a> {
        match entry.cold {
            None => GenerationSource::Local(self.rocks),
            Some(_) => GenerationSource::Cold(ColdSource {
                rocks: self.rocks,
                context: self.cold,
                reader: self.io_policy.map(|io_policy| &io_policy.cold),
                generation: (shard, window_ms, entry),
            }),
        }
    }
}

/// Controls whether a reader may block on file I/O, and records whether it has read files.
#[derive(Debug, Default)]
pub(crate) struct IoPolicy {
    /// If set, the reader must not read files and must finish by this time.
    pub(crate) deadline: Option<Instant>,
    pub(crate) cold: ReaderColdState,
    pub(crate) is_background: bool,
    has_needed_files: AtomicBool,
    check_count: AtomicU8,
}

impl IoPolicy {
    /// Returns `true` on every eighth call. The deadline is not checked every time, because reading the clock
    /// costs as much as searching a shard that has no matches.
    pub(crate) fn should_check_deadline(&self) -> bool {
        let check_count = self.check_count.load(Ordering::Relaxed);
        self.check_count.store(check_count.wrapping_add(1), Ordering::Relaxed);
        check_count.is_multiple_of(8)
    }

    /// Records that a file is about to be read. Returns [`Error::Cancelled`] if the reader must not block on
    /// I/O.
    pub(crate) fn begin_file_read(&self) -> Result<(), Error> {
        if self.deadline.is_some() {
            return Err(Error::Cancelled);
        }
        self.has_needed_files.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn has_needed_files(&self) -> bool {
        self.has_needed_files.load(Ordering::Relaxed)
    }
}

/// Reads one tenant's data in one generation of a shard.
pub(crate) struct GenerationReader<'a> {
    context: DiskReadContext<'a>,
    pub(crate) cache: &'a ReadCache,
    shard: ShardId,
    window_ms: i64,
    tenant: &'a Tenant,
    /// The key prefix. It is built on the first file read, because the cache serves most requests.
    prefix: OnceLock<Vec<u8>>,
    /// Distinguishes this generation from any other that has the same number.
    manifest_entry: ManifestEntry,
    /// Stored bytes read so far.
    pub(crate) bytes_read: &'a AtomicU64,
}

impl<'a> GenerationReader<'a> {
    pub(crate) fn new(
        context: DiskReadContext<'a>,
        cache: &'a ReadCache,
        (window_ms, manifest_entry): (i64, ManifestEntry),
        shard: ShardId,
        tenant: &'a Tenant,
        bytes_read: &'a AtomicU64,
    ) -> Self {
        Self { context, cache, shard, window_ms, tenant, prefix: OnceLock::new(), manifest_entry, bytes_read }
    }

    /// Passes a result through, but reports a corruption error against this generation.
    pub(crate) fn attribute_corruption<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| match error {
            Error::Corrupt(reason) => self.report_corruption(reason),
            Error::Rocks(error) if error.is_corruption() => self.report_corruption(error.to_string()),
            other => other,
        })
    }

    pub(crate) fn report_corruption(&self, reason: String) -> Error {
        let duration_ms =
            self.context.window_len_ms.saturating_mul(i64::from(self.manifest_entry.window_count));
        let shards = self.context.shards;
        if shards.is_some_and(|shards| !shards.is_live(self.shard, self.window_ms, &self.manifest_entry)) {
            let until = format_timestamp(self.window_ms.saturating_add(duration_ms));
            return Error::Removed { shard: self.shard, from: format_timestamp(self.window_ms), until };
        }
        self.context.corruptions.record_corruption(
            self.shard,
            self.window_ms,
            &self.manifest_entry,
            duration_ms,
            reason,
        )
    }

    /// Visits the key-value pairs of a range in order, until the visitor returns `false`.
    pub(crate) fn scan(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: ScanVisitor<'_, Error>,
    ) -> Result<(), Error> {
        self.attribute_corruption(self.source()?.scan(family, from, to, visit))
    }

    pub(crate) fn cache_key(&self, kind: CacheKeyKind) -> CacheKeyBuilder {
        let mut key = self.cache.key(kind);
        key.bytes(self.tenant.as_str().as_bytes())
            .generation(self.shard, &(self.window_ms, self.manifest_entry));
        key
    }

    /// Returns whether the generation has the compacted layout.
    pub(crate) fn is_compacted(&self) -> bool {
        self.manifest_entry.is_compacted
    }

    /// Returns the generation's source, or [`Error::Cancelled`] if the reader must not block on I/O.
    pub(crate) fn source(&self) -> Result<GenerationSource<'a>, Error> {
        self.context.io_policy.map_or(Ok(()), IoPolicy::begin_file_read)?;
        Ok(self.context.source(self.shard, (self.window_ms, self.manifest_entry)))
    }

    /// Returns the key prefix of the tenant's data in this generation.
    pub(crate) fn prefix(&self) -> &[u8] {
        self.prefix.get_or_init(|| {
            keys::tenant(self.manifest_entry.generation(self.window_ms), self.shard, self.tenant)
        })
    }

    /// Returns the key range of a section's blocks. `window_index` restricts it to one window of a compacted
    /// generation.
    pub(crate) fn block_range(&self, section: KeySection, window_index: Option<u16>) -> (Vec<u8>, Vec<u8>) {
        let Some(window_index) = window_index else {
            let prefix = keys::section(self.prefix(), section);
            return (prefix.clone(), keys::prefix_end(&prefix));
        };
        let first_key =
            |window_index| keys::block(self.prefix(), section, window_index * keys::BLOCKS_PER_WINDOW);
        (first_key(u32::from(window_index)), first_key(u32::from(window_index) + 1))
    }

    pub(crate) fn get(&self, family: &str, key: &[u8]) -> Result<Option<StoredValue<'a>>, Error> {
        self.get_with_cache(family, key, true)
    }

    fn get_with_cache(
        &self,
        family: &str,
        key: &[u8],
        fills_cache: bool,
    ) -> Result<Option<StoredValue<'a>>, Error> {
        let result = match self.source()? {
            GenerationSource::Local(rocks) if !fills_cache => rocks
                .get_uncached(family, key)
                .map(|value| value.map(StoredValue::Local))
                .map_err(Error::from),
            source => source.get(family, key),
        };

        let value = self.attribute_corruption(result)?;
        self.bytes_read.fetch_add(value.as_ref().map_or(0, |value| value.len() as u64), Ordering::Relaxed);
        Ok(value)
    }

    pub(crate) fn required_block(
        &self,
        family: &str,
        section: KeySection,
        number: u32,
    ) -> Result<StoredValue<'a>, Error> {
        let key = keys::block(self.prefix(), section, number);
        let skips_cache = section == KeySection::Series
            && self.context.io_policy.is_some_and(|policy| policy.is_background);
        self.get_with_cache(family, &key, !skips_cache)?
            .ok_or_else(|| self.report_corruption(format!("block {number} of {section:?} is missing")))
    }
}
