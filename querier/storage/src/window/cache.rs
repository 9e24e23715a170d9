//! Read cache for data derived from generations, which are immutable: decompressed blocks, series selections,
//! and label names and values. RocksDB's block cache separately holds the blocks in their stored form.
//!
//! A key is a hash of the request and the generation's manifest entry, so that a reused generation number
//! cannot return stale data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::Weighter;
use quick_cache::sync::Cache;
use roaring::RoaringBitmap;
use tricord_model::{Labels, Matcher, ShardId, TraceId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::log_block::{BlockHeader, MinuteCounts};
use crate::metrics::values::ValueBlock;
use crate::shard::ManifestEntry;
use crate::signal::Signal;
use crate::traces::{BlockIndex, CachedSpanWindow, OperationIndex, RawMessage};

/// The location of a series' values in a generation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueLocation {
    pub(crate) block: u32,
    pub(crate) slot: u32,
}

/// A series that a query selected in a generation.
#[derive(Clone, Debug)]
pub(crate) struct CachedSeries {
    pub(crate) fingerprint: u128,
    pub(crate) labels: Labels,
    pub(crate) location: ValueLocation,
}

/// The block number and header of each log block.
pub(crate) type LogBlockHeaders = Vec<(u32, Arc<BlockHeader>)>;

/// The block number and Bloom filter of each log block.
pub(crate) type LogBlockFilters = Vec<(u32, Vec<u8>)>;

/// The per-minute counts of each log block, in the order of [`LogBlockHeaders`]. `None` if a block has no
/// counts.
pub(crate) type BlockMinuteCounts = Vec<Option<Arc<MinuteCounts>>>;

/// The resources and scopes of the spans in a window.
pub(crate) struct CachedSpanContexts {
    /// The earliest and latest span start time.
    pub(crate) min_ns: u64,
    pub(crate) max_ns: u64,
    /// The distinct resource and scope pairs.
    pub(crate) pairs: Vec<[RawMessage; 2]>,
    /// A hash of all pairs. Many shards have the same set, which a query then visits only once.
    pub(crate) hash: u128,
}

/// The concatenated Bloom filters of span blocks, with the block number and end offset of each.
#[derive(Default)]
pub(crate) struct SpanFilters {
    bytes: Vec<u8>,
    ends: Vec<(u32, u32)>,
    /// Whether there are blocks without a filter.
    pub(crate) is_incomplete: bool,
}

impl SpanFilters {
    pub(crate) fn push(&mut self, block: u32, filter: &[u8]) {
        self.bytes.extend_from_slice(filter);
        self.ends.push((block, self.bytes.len() as u32));
    }

    /// Iterates over the block numbers and their filters.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |(block, end)| {
            let filter = &self.bytes[start..*end as usize];
            start = *end as usize;
            (*block, filter)
        })
    }
}

/// The timestamp columns of a block.
pub(crate) type TimestampColumns = Vec<Vec<i64>>;

#[derive(Clone)]
enum CacheItem {
    Block(Arc<ValueBlock>),
    TimestampColumns(Arc<TimestampColumns>),
    Series(Arc<Vec<CachedSeries>>),
    Strings(Arc<Vec<String>>),
    Positions(Arc<RoaringBitmap>),
    LogBlockHeaders(Arc<LogBlockHeaders>),
    LogBlockFilters(Arc<LogBlockFilters>),
    MinuteCounts(Arc<BlockMinuteCounts>),
    SpanContexts(Arc<CachedSpanContexts>),
    SpanFilters(Arc<SpanFilters>),
    SpanWindow(Arc<CachedSpanWindow>),
    SpanBlockIndex(Arc<BlockIndex>),
    Flag(bool),
    Traces(Arc<Vec<TraceId>>),
    Catalog(Arc<Vec<u8>>),
    Operations(Arc<OperationIndex>),
}

/// Estimated memory per item in addition to its content.
const ITEM_OVERHEAD_BYTES: u64 = 96;
/// Estimated memory per series. Most of it is labels, which may be shared with other generations.
const SERIES_BYTES: u64 = 256;
/// An item is not cached if it is larger than the capacity divided by this value.
const MAX_ITEM_SIZE_DIVISOR: u64 = 64;

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<u128, CacheItem> for ByteWeighter {
    fn weight(&self, _key: &u128, item: &CacheItem) -> u64 {
        ITEM_OVERHEAD_BYTES
            + match item {
                CacheItem::Block(block) => block.bytes() as u64,
                CacheItem::TimestampColumns(columns) => {
                    columns.iter().map(|column| 24 + column.len() as u64 * 8).sum()
                }
                CacheItem::Series(series) => series.len() as u64 * SERIES_BYTES,
                CacheItem::Strings(strings) => strings.iter().map(|string| 24 + string.len() as u64).sum(),
                CacheItem::Positions(positions) => positions.serialized_size() as u64,
                CacheItem::LogBlockHeaders(headers) => {
                    headers.iter().map(|(_, header)| header.memory_bytes() as u64).sum()
                }
                CacheItem::LogBlockFilters(filters) => {
                    filters.iter().map(|(_, filter)| 32 + filter.len() as u64).sum()
                }
                CacheItem::MinuteCounts(blocks) => blocks
                    .iter()
                    .map(|counts| 8 + counts.as_ref().map_or(0, |counts| counts.memory_bytes()) as u64)
                    .sum(),
                CacheItem::SpanContexts(contexts) => {
                    let bytes =
                        |[resource, scope]: &[RawMessage; 2]| resource.bytes.len() + scope.bytes.len();
                    contexts.pairs.iter().map(|context| (size_of_val(context) + bytes(context)) as u64).sum()
                }
                CacheItem::SpanFilters(filters) => {
                    (filters.bytes.capacity() + filters.ends.capacity() * 8) as u64
                }
                CacheItem::SpanWindow(window) => window.memory_bytes() as u64,
                CacheItem::SpanBlockIndex(index) => index.memory_bytes as u64,
                CacheItem::Flag(_) => 0,
                CacheItem::Traces(traces) => size_of_val(traces.as_slice()) as u64,
                CacheItem::Catalog(encoded) => encoded.capacity() as u64,
                CacheItem::Operations(index) => index.memory_bytes() as u64,
            }
    }
}

/// The read cache of a data node, limited by size in bytes.
pub(crate) struct ReadCache {
    items: Cache<u128, CacheItem, ByteWeighter>,
    max_item_bytes: u64,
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

    /// Makes all items unreachable, including those that running readers are about to insert.
    pub(crate) fn invalidate(&self) {
        self.seed.fetch_add(1, Ordering::Relaxed);
    }

    /// Starts building a key.
    pub(crate) fn key(&self, kind: CacheKeyKind) -> CacheKeyBuilder {
        CacheKeyBuilder::new(kind, self.seed.load(Ordering::Relaxed))
    }

    fn put(&self, key: u128, item: CacheItem) {
        if ByteWeighter.weight(&key, &item) <= self.max_item_bytes {
            self.items.insert(key, item);
        }
    }

    /// Returns the item for `key`. On a miss, calls `load` and caches the result.
    fn get_or_load<T, E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<T, E>,
        extract: impl FnOnce(CacheItem) -> Option<Arc<T>>,
        wrap: impl FnOnce(Arc<T>) -> CacheItem,
    ) -> Result<Arc<T>, E> {
        if let Some(cached) = self.items.get(&key).and_then(extract) {
            return Ok(cached);
        }
        let loaded = Arc::new(load()?);
        self.put(key, wrap(Arc::clone(&loaded)));
        Ok(loaded)
    }

    /// Gets or loads a value block.
    pub(crate) fn block<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<ValueBlock, E>,
    ) -> Result<Arc<ValueBlock>, E> {
        let extract = |item| if let CacheItem::Block(block) = item { Some(block) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Block)
    }

    /// Gets or loads a timestamp block.
    pub(crate) fn timestamps<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<TimestampColumns, E>,
    ) -> Result<Arc<TimestampColumns>, E> {
        let extract = |item| if let CacheItem::TimestampColumns(times) = item { Some(times) } else { None };
        self.get_or_load(key, load, extract, CacheItem::TimestampColumns)
    }

    /// Gets or loads log block headers.
    pub(crate) fn log_headers<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<LogBlockHeaders, E>,
    ) -> Result<Arc<LogBlockHeaders>, E> {
        let extract =
            |item| if let CacheItem::LogBlockHeaders(headers) = item { Some(headers) } else { None };
        self.get_or_load(key, load, extract, CacheItem::LogBlockHeaders)
    }

    /// Gets or loads the Bloom filters of log blocks.
    pub(crate) fn log_filters<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<LogBlockFilters, E>,
    ) -> Result<Arc<LogBlockFilters>, E> {
        let extract =
            |item| if let CacheItem::LogBlockFilters(filters) = item { Some(filters) } else { None };
        self.get_or_load(key, load, extract, CacheItem::LogBlockFilters)
    }

    /// Gets or loads per-minute log record counts.
    pub(crate) fn minute_counts<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<BlockMinuteCounts, E>,
    ) -> Result<Arc<BlockMinuteCounts>, E> {
        let extract = |item| if let CacheItem::MinuteCounts(minutes) = item { Some(minutes) } else { None };
        self.get_or_load(key, load, extract, CacheItem::MinuteCounts)
    }

    /// Gets or loads an operation index.
    pub(crate) fn operations<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<OperationIndex, E>,
    ) -> Result<Arc<OperationIndex>, E> {
        let extract = |item| if let CacheItem::Operations(index) = item { Some(index) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Operations)
    }

    /// Gets or loads span resources and scopes.
    pub(crate) fn span_contexts<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<CachedSpanContexts, E>,
    ) -> Result<Arc<CachedSpanContexts>, E> {
        let extract = |item| if let CacheItem::SpanContexts(contexts) = item { Some(contexts) } else { None };
        self.get_or_load(key, load, extract, CacheItem::SpanContexts)
    }

    /// Gets or loads the Bloom filters of span blocks.
    pub(crate) fn span_filters<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<SpanFilters, E>,
    ) -> Result<Arc<SpanFilters>, E> {
        let extract = |item| if let CacheItem::SpanFilters(filters) = item { Some(filters) } else { None };
        self.get_or_load(key, load, extract, CacheItem::SpanFilters)
    }

    /// Gets or loads the span blocks of a small window.
    pub(crate) fn span_window<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<CachedSpanWindow, E>,
    ) -> Result<Arc<CachedSpanWindow>, E> {
        let extract = |item| if let CacheItem::SpanWindow(window) = item { Some(window) } else { None };
        self.get_or_load(key, load, extract, CacheItem::SpanWindow)
    }

    /// Gets or loads the index of a span block.
    pub(crate) fn span_block_index<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<BlockIndex, E>,
    ) -> Result<Arc<BlockIndex>, E> {
        let extract = |item| if let CacheItem::SpanBlockIndex(index) = item { Some(index) } else { None };
        self.get_or_load(key, load, extract, CacheItem::SpanBlockIndex)
    }

    /// Returns a flag if it is cached.
    pub(crate) fn cached_flag(&self, key: u128) -> Option<bool> {
        self.items.get(&key).and_then(|item| if let CacheItem::Flag(flag) = item { Some(flag) } else { None })
    }

    /// Caches a flag.
    pub(crate) fn put_flag(&self, key: u128, flag: bool) {
        self.put(key, CacheItem::Flag(flag));
    }

    /// Gets or loads a sorted list of trace IDs.
    pub(crate) fn traces<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<Vec<TraceId>, E>,
    ) -> Result<Arc<Vec<TraceId>>, E> {
        let extract = |item| if let CacheItem::Traces(traces) = item { Some(traces) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Traces)
    }

    /// Gets or loads an encoded catalog.
    pub(crate) fn catalog<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Arc<Vec<u8>>, E> {
        let extract = |item| if let CacheItem::Catalog(encoded) = item { Some(encoded) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Catalog)
    }

    /// Returns the maximum number of series that a selection may have to be cached with its labels.
    pub(crate) fn max_cached_series(&self) -> u64 {
        // Tests have few series, so they need a low limit to exceed it.
        if cfg!(test) { 3 } else { self.max_item_bytes / SERIES_BYTES }
    }

    /// Returns a generation's series selection if it is cached.
    pub(crate) fn cached_series(&self, key: u128) -> Option<Arc<Vec<CachedSeries>>> {
        self.items
            .get(&key)
            .and_then(|item| if let CacheItem::Series(series) = item { Some(series) } else { None })
    }

    /// Gets or loads a generation's series selection.
    pub(crate) fn series<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<Vec<CachedSeries>, E>,
    ) -> Result<Arc<Vec<CachedSeries>>, E> {
        let extract = |item| if let CacheItem::Series(series) = item { Some(series) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Series)
    }

    /// Returns a set of positions if it is cached.
    pub(crate) fn cached_positions(&self, key: u128) -> Option<Arc<RoaringBitmap>> {
        self.items
            .get(&key)
            .and_then(|item| if let CacheItem::Positions(positions) = item { Some(positions) } else { None })
    }

    /// Gets or loads a set of list positions. Depending on the key, they identify the matching series of a
    /// generation, or the generations or shards that have matches.
    pub(crate) fn positions<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<RoaringBitmap, E>,
    ) -> Result<Arc<RoaringBitmap>, E> {
        let extract = |item| if let CacheItem::Positions(positions) = item { Some(positions) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Positions)
    }

    /// Gets or loads label names or values.
    pub(crate) fn strings<E>(
        &self,
        key: u128,
        load: impl FnOnce() -> Result<Vec<String>, E>,
    ) -> Result<Arc<Vec<String>>, E> {
        let extract = |item| if let CacheItem::Strings(strings) = item { Some(strings) } else { None };
        self.get_or_load(key, load, extract, CacheItem::Strings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(cache: &ReadCache, key: u128, string: &str) -> Arc<Vec<String>> {
        cache.strings(key, || Ok::<_, ()>(vec![string.to_owned()])).unwrap()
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
