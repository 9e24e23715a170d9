//! Read cache for data derived from generations, which are immutable: decompressed blocks, series selections,
//! and label names and values. RocksDB's block cache separately holds the blocks in their stored form.
//!
//! A key is a hash of the request and the generation's manifest entry, so that a reused generation number
//! cannot return stale data.

use std::sync::Arc;

use quick_cache::Weighter;
use quick_cache::sync::Cache;
use roaring::RoaringBitmap;
use tricord_model::{Labels, Matcher, ShardId, TraceId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::events::{Header, Minutes};
use crate::metrics::values::Block;
use crate::shard::ManifestEntry;
use crate::signal::Signal;
use crate::traces::Kept;

/// The location of a series' values in a generation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) block: u32,
    pub(crate) slot: u32,
}

/// A series that a query selected in a generation.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) fingerprint: u128,
    pub(crate) labels: Labels,
    pub(crate) place: Place,
}

/// The block number and header of each log block.
pub(crate) type Headers = Vec<(u32, Arc<Header>)>;

/// The per-minute counts of each log block, in the order of [`LogBlockHeaders`]. `None` if a block has no
/// counts.
pub(crate) type AllMinutes = Vec<Option<Arc<Minutes>>>;

/// The resources and scopes of the spans in a window.
pub(crate) struct Contexts {
    /// The earliest and latest span start time.
    pub(crate) min_ns: u64,
    pub(crate) max_ns: u64,
    /// The distinct resource and scope pairs.
    pub(crate) all: Vec<[Kept; 2]>,
    /// A hash of all pairs. Many shards have the same set, which a query then visits only once.
    pub(crate) hash: u128,
}

/// The concatenated Bloom filters of span blocks, with the block number and end offset of each.
#[derive(Default)]
pub(crate) struct SpanFilters {
    bytes: Vec<u8>,
    ends: Vec<(u32, u32)>,
    /// Whether there are blocks without a filter.
    pub(crate) lacks_some: bool,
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
pub(crate) type Times = Vec<Vec<i64>>;

#[derive(Clone)]
enum Item {
    Block(Arc<Block>),
    Times(Arc<Times>),
    Rows(Arc<Vec<Row>>),
    Texts(Arc<Vec<String>>),
    Places(Arc<RoaringBitmap>),
    Headers(Arc<Headers>),
    Minutes(Arc<AllMinutes>),
    Contexts(Arc<Contexts>),
    SpanFilters(Arc<SpanFilters>),
    Traces(Arc<Vec<TraceId>>),
}

/// Estimated memory per item in addition to its content.
const OVERHEAD: u64 = 96;
/// Estimated memory per series. Most of it is labels, which may be shared with other generations.
const ROW_BYTES: u64 = 256;
/// An item is not cached if it is larger than the capacity divided by this value.
const LARGEST_PART: u64 = 64;

#[derive(Clone)]
struct Bytes;

impl Weighter<u128, Item> for Bytes {
    fn weight(&self, _key: &u128, item: &Item) -> u64 {
        OVERHEAD
            + match item {
                Item::Block(block) => block.bytes() as u64,
                Item::Times(columns) => columns.iter().map(|column| 24 + column.len() as u64 * 8).sum(),
                Item::Rows(rows) => rows.len() as u64 * ROW_BYTES,
                Item::Texts(texts) => texts.iter().map(|text| 24 + text.len() as u64).sum(),
                Item::Places(places) => places.serialized_size() as u64,
                Item::Headers(headers) => headers.iter().map(|(_, header)| header.memory() as u64).sum(),
                Item::Minutes(all) => {
                    all.iter().map(|of| 8 + of.as_ref().map_or(0, |of| of.memory()) as u64).sum()
                }
                Item::Contexts(of) => {
                    let bytes = |[resource, scope]: &[Kept; 2]| resource.bytes.len() + scope.bytes.len();
                    of.all.iter().map(|context| (size_of_val(context) + bytes(context)) as u64).sum()
                }
                Item::SpanFilters(of) => (of.bytes.capacity() + of.ends.capacity() * 8) as u64,
                Item::Traces(traces) => size_of_val(traces.as_slice()) as u64,
            }
    }
}

/// The read cache of a data node, limited by size in bytes.
pub(crate) struct ReadCache {
    items: Cache<u128, Item, Bytes>,
    largest: u64,
    seed: u64,
}

/// The kind of item that a key identifies.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    Block = 1,
    Times = 2,
    Rows = 3,
    Texts = 4,
    Places = 5,
    /// Positions of a shard's generations that have matching series.
    Having = 6,
    LogHeaders = 7,
    /// Traces that are stored in several runs of blocks.
    Scattered = 8,
    LogMinutes = 9,
    SpanContexts = 10,
    SpanFilters = 11,
    /// Positions of the shards with matching series, among the shards that have generations.
    ShardsHaving = 12,
    /// Positions of a shard's generations that contain long spans.
    LongSpans = 13,
}

/// Builds a cache key.
pub(crate) struct Key {
    bytes: Vec<u8>,
    seed: u64,
}

impl Key {
    fn new(kind: Kind, seed: u64) -> Self {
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
        (window_ms, listed): &(i64, ManifestEntry),
    ) -> &mut Self {
        let numbers = [
            window_ms.cast_unsigned(),
            u64::from(listed.class) << 32 | u64::from(listed.number),
            u64::from(shard.0),
            listed.through.0,
            listed.records[Signal::Metrics],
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
        let items = (bytes / 8192).max(64) as usize;
        Self { items: Cache::with_weighter(items, bytes, Bytes), largest: bytes / LARGEST_PART, seed }
    }

    /// Starts building a key.
    pub(crate) fn key(&self, kind: Kind) -> Key {
        Key::new(kind, self.seed)
    }

    fn put(&self, key: u128, item: Item) {
        if Bytes.weight(&key, &item) <= self.largest {
            self.items.insert(key, item);
        }
    }

    /// Returns the item for `key`. On a miss, calls `load` and caches the result.
    fn get<T, E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<T, E>,
        found: impl FnOnce(Item) -> Option<Arc<T>>,
        item: impl FnOnce(Arc<T>) -> Item,
    ) -> Result<Arc<T>, E> {
        if let Some(known) = self.items.get(&key).and_then(found) {
            return Ok(known);
        }
        let new = Arc::new(read()?);
        self.put(key, item(Arc::clone(&new)));
        Ok(new)
    }

    /// Gets or loads a value block.
    pub(crate) fn block<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Block, E>,
    ) -> Result<Arc<Block>, E> {
        let found = |item| if let Item::Block(block) = item { Some(block) } else { None };
        self.get(key, read, found, Item::Block)
    }

    /// Gets or loads a timestamp block.
    pub(crate) fn times<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Times, E>,
    ) -> Result<Arc<Times>, E> {
        let found = |item| if let Item::Times(times) = item { Some(times) } else { None };
        self.get(key, read, found, Item::Times)
    }

    /// Gets or loads log block headers.
    pub(crate) fn headers<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Headers, E>,
    ) -> Result<Arc<Headers>, E> {
        let found = |item| if let Item::Headers(headers) = item { Some(headers) } else { None };
        self.get(key, read, found, Item::Headers)
    }

    /// Gets or loads per-minute log record counts.
    pub(crate) fn minutes<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<AllMinutes, E>,
    ) -> Result<Arc<AllMinutes>, E> {
        let found = |item| if let Item::Minutes(minutes) = item { Some(minutes) } else { None };
        self.get(key, read, found, Item::Minutes)
    }

    /// Gets or loads span resources and scopes.
    pub(crate) fn contexts<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Contexts, E>,
    ) -> Result<Arc<Contexts>, E> {
        let found = |item| if let Item::Contexts(contexts) = item { Some(contexts) } else { None };
        self.get(key, read, found, Item::Contexts)
    }

    /// Gets or loads the Bloom filters of span blocks.
    pub(crate) fn span_filters<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<SpanFilters, E>,
    ) -> Result<Arc<SpanFilters>, E> {
        let found = |item| if let Item::SpanFilters(filters) = item { Some(filters) } else { None };
        self.get(key, read, found, Item::SpanFilters)
    }

    /// Gets or loads a sorted list of trace IDs.
    pub(crate) fn traces<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Vec<TraceId>, E>,
    ) -> Result<Arc<Vec<TraceId>>, E> {
        let found = |item| if let Item::Traces(traces) = item { Some(traces) } else { None };
        self.get(key, read, found, Item::Traces)
    }

    /// Returns the maximum number of series in a selection that is cached with labels.
    pub(crate) fn most_rows(&self) -> u64 {
        // Tests have few series, so they need a low limit to exceed it.
        if cfg!(test) { 3 } else { self.largest / ROW_BYTES }
    }

    /// Returns a generation's series selection if it is cached.
    pub(crate) fn known_rows(&self, key: u128) -> Option<Arc<Vec<Row>>> {
        self.items.get(&key).and_then(|item| if let Item::Rows(rows) = item { Some(rows) } else { None })
    }

    /// Gets or loads a generation's series selection.
    pub(crate) fn rows<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Vec<Row>, E>,
    ) -> Result<Arc<Vec<Row>>, E> {
        let found = |item| if let Item::Rows(rows) = item { Some(rows) } else { None };
        self.get(key, read, found, Item::Rows)
    }

    /// Returns a set of positions if it is cached.
    pub(crate) fn known_places(&self, key: u128) -> Option<Arc<RoaringBitmap>> {
        self.items
            .get(&key)
            .and_then(|item| if let Item::Places(places) = item { Some(places) } else { None })
    }

    /// Gets or loads a set of positions: of the matching series in a generation, or of the generations or
    /// shards with matches.
    pub(crate) fn places<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<RoaringBitmap, E>,
    ) -> Result<Arc<RoaringBitmap>, E> {
        let found = |item| if let Item::Places(places) = item { Some(places) } else { None };
        self.get(key, read, found, Item::Places)
    }

    /// Gets or loads label names or values.
    pub(crate) fn texts<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Vec<String>, E>,
    ) -> Result<Arc<Vec<String>>, E> {
        let found = |item| if let Item::Texts(texts) = item { Some(texts) } else { None };
        self.get(key, read, found, Item::Texts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(cache: &ReadCache, key: u128, text: &str) -> Arc<Vec<String>> {
        cache.texts(key, || Ok::<_, ()>(vec![text.to_owned()])).unwrap()
    }

    #[test]
    fn what_was_read_is_kept_until_the_bound() {
        let cache = ReadCache::new(64 << 10, 7);
        let key = |n: u64| {
            let mut key = cache.key(Kind::Texts);
            key.number(n);
            key.finish()
        };
        assert_eq!(*texts(&cache, key(0), "a"), ["a"]);
        assert_eq!(*texts(&cache, key(0), "b"), ["a"], "it is not read again");
        for n in 1..10_000 {
            texts(&cache, key(n), &"x".repeat(200));
        }
        assert!(cache.items.weight() <= 64 << 10);
        let large = "y".repeat(4 << 10);
        texts(&cache, key(1 << 40), &large);
        assert_eq!(*texts(&cache, key(1 << 40), "z"), ["z"], "what would push much out is not kept");
    }

    #[test]
    fn a_cache_of_nothing_reads_every_time() {
        let cache = ReadCache::new(0, 7);
        assert_eq!(*texts(&cache, 1, "a"), ["a"]);
        assert_eq!(*texts(&cache, 1, "b"), ["b"]);
    }

    #[test]
    fn keys_tell_kinds_and_boundaries_apart() {
        let key = |kind, parts: &[&[u8]], number: Option<u64>| {
            let mut key = Key::new(kind, 7);
            for part in parts {
                key.bytes(part);
            }
            if let Some(number) = number {
                key.number(number);
            }
            key.finish()
        };
        let keys = [
            key(Kind::Rows, &[b"ab", b"c"], None),
            key(Kind::Rows, &[b"a", b"bc"], None),
            key(Kind::Texts, &[b"ab", b"c"], None),
            key(Kind::Rows, &[b"ab", b"c"], Some(0)),
        ];
        let distinct: std::collections::HashSet<u128> = keys.into_iter().collect();
        assert_eq!(distinct.len(), keys.len());
    }
}
