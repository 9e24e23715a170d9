//! Read cache for data derived from generations, which are immutable: decompressed blocks, series selections,
//! and label names and values. RocksDB's block cache separately holds the blocks in their stored form.
//!
//! A key is a hash of the request and the generation's manifest entry, so that a reused generation number
//! cannot return stale data.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::Weighter;
use quick_cache::sync::Cache;
use roaring::RoaringBitmap;
use tricord_model::{Matcher, ShardId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::manifest::ManifestEntry;
use crate::signal::Signal;

/// A value that the read cache can hold.
pub(crate) trait CacheWeight: Any + Send + Sync {
    /// Returns the estimated memory usage in bytes.
    fn weight(&self) -> usize;
}

#[derive(Clone)]
struct CacheItem {
    value: Arc<dyn Any + Send + Sync>,
    bytes: u64,
}

/// Estimated memory per item in addition to its content.
const ITEM_OVERHEAD_BYTES: u64 = 96;
/// An item is not cached if it is larger than the capacity divided by this value.
const MAX_ITEM_SIZE_DIVISOR: u64 = 64;

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<u128, CacheItem> for ByteWeighter {
    fn weight(&self, _key: &u128, item: &CacheItem) -> u64 {
        item.bytes
    }
}

/// The read cache of a data node, limited by size in bytes.
pub(crate) struct ReadCache {
    items: Cache<u128, CacheItem, ByteWeighter>,
    pub(crate) max_item_bytes: u64,
    seed: AtomicU64,
}

/// The kind of item that a key identifies.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum CacheKeyKind {
    Block = 1,
    TimestampColumns = 2,
    Series = 3,
    Strings = 4,
    Positions = 5,
    /// The indexes, in a shard's list of generations, of those that have matching series.
    MatchingGenerations = 6,
    LogHeaders = 7,
    /// Traces that are stored in several runs of blocks.
    ScatteredTraces = 8,
    LogMinutes = 9,
    SpanContexts = 10,
    SpanFilters = 11,
    /// The indexes, in the list of shards that a query scans, of those that have matching series.
    MatchingShards = 12,
    /// The indexes, in a shard's list of generations, of those that contain long spans.
    LongSpans = 13,
    Catalog = 14,
    /// Traces of a segment or generation that may repeat the spans of earlier ones.
    RepeatedTraces = 15,
    SpanBlockIndex = 30,
    /// The first block of a window whose spans differ from the counts in its roll-up, if there is one.
    RollupMismatch = 16,
    /// The span blocks of a small window.
    SpanWindow = 17,
    /// A window that stores no roll-up with enough detail. The flag is set if it also has no spans.
    MissingRollup = 18,
    /// The Bloom filters of all log blocks of a small generation.
    LogFilters = 19,
    /// The union of the operation indexes of several generations.
    MergedOperations = 20,
    /// The operation index of a generation that stores none.
    DerivedOperations = 21,
    /// The series of a month that have no samples in a range of days.
    AbsentSeries = 22,
    /// Whether a generation has one of a set of erased traces.
    ErasedTraces = 23,
    /// The requests among the spans of a segment, or of a generation in one window.
    RequestSummary = 24,
    /// The decompressed column frames of a log block.
    LogColumns = 25,
    /// A decoded column of a span block.
    SpanColumn = 26,
    /// The hashes of a generation's trace IDs.
    TraceHashes = 27,
    /// The span counts of a segment, or of a generation in one window, as derived from its blocks.
    SpanCounts = 28,
    /// The time of a tenant's last record in each of several generations.
    LastRecordTimes = 40,
}

/// Builds a cache key.
pub(crate) struct CacheKeyBuilder {
    bytes: Vec<u8>,
    seed: u64,
}

impl CacheKeyBuilder {
    fn new(kind: CacheKeyKind, seed: u64) -> Self {
        let mut bytes = Vec::with_capacity(256);
        bytes.push(kind as u8);
        Self { bytes, seed }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(bytes.len() as u64).bytes.extend_from_slice(bytes);
        self
    }

    #[inline]
    pub(crate) fn number(&mut self, number: u64) -> &mut Self {
        self.bytes.extend_from_slice(&number.to_le_bytes());
        self
    }

    /// Adds the identity of a shard's data in a generation.
    #[inline]
    pub(crate) fn generation(
        &mut self,
        shard: ShardId,
        (window_ms, entry): &(i64, ManifestEntry),
    ) -> &mut Self {
        let numbers = [
            window_ms.cast_unsigned(),
            u64::from(entry.class) << 32 | u64::from(entry.number),
            u64::from(shard.0),
            entry.through.0,
            entry.records[Signal::Metrics],
        ];
        self.bytes.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        self
    }

    pub(crate) fn matcher(&mut self, matcher: &Matcher) -> &mut Self {
        self.bytes(matcher.name.as_bytes())
            .bytes(matcher.op.as_str().as_bytes())
            .bytes(matcher.value.as_bytes())
    }

    /// Returns the key. The hash seed is secret, so that a query cannot be crafted to hit another query's
    /// entry.
    pub(crate) fn finish(&self) -> u128 {
        xxh3_128_with_seed(&self.bytes, self.seed)
    }
}

impl ReadCache {
    /// Creates a cache with a capacity of `bytes`, where 0 disables caching. Keys are hashed with `seed`.
    pub(crate) fn new(bytes: usize, seed: u64) -> Self {
        let bytes = bytes as u64;
        let estimated_items = (bytes / 8192).max(64) as usize;
        Self {
            items: Cache::with_weighter(estimated_items, bytes, ByteWeighter),
            max_item_bytes: bytes / MAX_ITEM_SIZE_DIVISOR,
            seed: seed.into(),
        }
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.items.weight()
    }

    /// Makes all items unreachable, including those that running readers are about to insert.
    pub(crate) fn invalidate(&self) {
        self.seed.fetch_add(1, Ordering::Relaxed);
    }

    /// Starts building a key.
    pub(crate) fn key(&self, kind: CacheKeyKind) -> CacheKeyBuilder {
        CacheKeyBuilder::new(kind, self.seed.load(Ordering::Relaxed))
    }

    /// Returns the item for `key` if it is cached.
    pub(crate) fn get<T: CacheWeight>(&self, key: u128) -> Option<Arc<T>> {
        self.items.get(&key)?.value.downcast().ok()
    }

    /// Caches an item unless it is too large.
    pub(crate) fn put<T: CacheWeight>(&self, key: u128, value: Arc<T>) {
        let bytes = ITEM_OVERHEAD_BYTES + value.weight() as u64;
        if bytes <= self.max_item_bytes {
            self.items.insert(key, CacheItem { value, bytes });
        }
    }

    /// Returns the item for `key`. On a miss, calls `load` and caches the result.
    pub(crate) fn get_or_load<T: CacheWeight, E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        if let Some(cached) = self.get(key) {
            return Ok(cached);
        }
        let loaded = Arc::new(load()?);
        self.put(key, Arc::clone(&loaded));
        Ok(loaded)
    }
}

impl CacheWeight for bool {
    fn weight(&self) -> usize {
        0
    }
}

impl CacheWeight for Vec<u8> {
    fn weight(&self) -> usize {
        self.capacity()
    }
}

impl CacheWeight for Vec<u32> {
    fn weight(&self) -> usize {
        self.capacity() * size_of::<u32>()
    }
}

impl CacheWeight for Vec<u64> {
    fn weight(&self) -> usize {
        self.capacity() * size_of::<u64>()
    }
}

impl CacheWeight for Vec<String> {
    fn weight(&self) -> usize {
        self.iter().map(|string| 24 + string.len()).sum()
    }
}

impl CacheWeight for RoaringBitmap {
    fn weight(&self) -> usize {
        self.serialized_size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(cache: &ReadCache, key: u128, string: &str) -> Arc<Vec<String>> {
        cache.get_or_load(key, || Ok::<_, ()>(vec![string.to_owned()])).unwrap()
    }

    #[test]
    fn caches_items_within_size_limit() {
        let cache = ReadCache::new(64 << 10, 7);
        let key = |n: u64| {
            let mut key = cache.key(CacheKeyKind::Strings);
            key.number(n);
            key.finish()
        };
        assert_eq!(*strings(&cache, key(0), "a"), ["a"]);
        assert_eq!(*strings(&cache, key(0), "b"), ["a"], "the second read is a cache hit");
        for n in 1..10_000 {
            strings(&cache, key(n), &"x".repeat(200));
        }
        assert!(cache.items.weight() <= 64 << 10);
        let large = "y".repeat(4 << 10);
        strings(&cache, key(1 << 40), &large);
        assert_eq!(*strings(&cache, key(1 << 40), "z"), ["z"], "an oversized item is not cached");
    }

    #[test]
    fn zero_capacity_disables_caching() {
        let cache = ReadCache::new(0, 7);
        assert_eq!(*strings(&cache, 1, "a"), ["a"]);
        assert_eq!(*strings(&cache, 1, "b"), ["b"]);
    }

    #[test]
    fn keys_differ_by_kind_and_field_boundaries() {
        let key = |kind, parts: &[&[u8]], number: Option<u64>| {
            let mut key = CacheKeyBuilder::new(kind, 7);
            for part in parts {
                key.bytes(part);
            }
            if let Some(number) = number {
                key.number(number);
            }
            key.finish()
        };
        let keys = [
            key(CacheKeyKind::Series, &[b"ab", b"c"], None),
            key(CacheKeyKind::Series, &[b"a", b"bc"], None),
            key(CacheKeyKind::Strings, &[b"ab", b"c"], None),
            key(CacheKeyKind::Series, &[b"ab", b"c"], Some(0)),
        ];
        let distinct: std::collections::HashSet<u128> = keys.into_iter().collect();
        assert_eq!(distinct.len(), keys.len());
    }
}
