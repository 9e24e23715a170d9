//! What reading keeps in memory of the generations on disk, which never change once they are written: inflated blocks,
//! which series a query chose, and the names and values of labels. RocksDB's own cache holds the blocks as stored.
//!
//! A key is a hash of what is asked for and of the generation as the shard's manifest entry describes it, so that a
//! number that is ever given twice is not taken for the same generation.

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

/// Where the values of a series are in a generation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) block: u32,
    pub(crate) slot: u32,
}

/// A series that a query chose in a generation.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) fingerprint: u128,
    pub(crate) labels: Labels,
    pub(crate) place: Place,
}

/// Headers of blocks of log records by their numbers.
pub(crate) type Headers = Vec<(u32, Arc<Header>)>;

/// Counts of those blocks by minute, in the same order; `None` where a block has none.
pub(crate) type AllMinutes = Vec<Option<Arc<Minutes>>>;

/// Who spans come from.
pub(crate) struct Contexts {
    /// The earliest and the latest start.
    pub(crate) min_ns: u64,
    pub(crate) max_ns: u64,
    /// Resources and scopes, each pair once.
    pub(crate) all: Vec<[Kept; 2]>,
    /// A hash of all of them: in many shards they are the same.
    pub(crate) hash: u128,
}

/// Which attributes may be in blocks of spans: filters one behind the other, and for each its block and where it ends.
#[derive(Default)]
pub(crate) struct SpanFilters {
    bytes: Vec<u8>,
    ends: Vec<(u32, u32)>,
    /// Whether there are blocks without one.
    pub(crate) lacks_some: bool,
}

impl SpanFilters {
    pub(crate) fn push(&mut self, block: u32, filter: &[u8]) {
        self.bytes.extend_from_slice(filter);
        self.ends.push((block, self.bytes.len() as u32));
    }

    /// Each with its block.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |(block, end)| {
            let filter = &self.bytes[start..*end as usize];
            start = *end as usize;
            (*block, filter)
        })
    }
}

/// Times of samples, in the columns of a block.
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

/// What an item costs beside its content, in bytes.
const OVERHEAD: u64 = 96;
/// What a row takes: mostly labels, which rows of other generations may share.
const ROW_BYTES: u64 = 256;
/// No item may take more than this part of the cache.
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

/// The cache of a data node, bounded in bytes.
pub(crate) struct ReadCache {
    items: Cache<u128, Item, Bytes>,
    largest: u64,
    seed: u64,
}

/// What kind of item a key is for.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    Block = 1,
    Times = 2,
    Rows = 3,
    Texts = 4,
    Places = 5,
    /// Places of generations among those of a shard.
    Having = 6,
    LogHeaders = 7,
    /// Traces that lie in several places.
    Scattered = 8,
    LogMinutes = 9,
    SpanContexts = 10,
    SpanFilters = 11,
    /// Places of shards among those with generations.
    ShardsHaving = 12,
    /// Positions of a shard's generations that contain long spans.
    LongSpans = 13,
}

/// Puts a key together.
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

    /// What tells a shard's part of a generation from any other.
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

    /// A hash that nobody outside can foresee: a query could otherwise be made to find what another has read.
    pub(crate) fn finish(&self) -> u128 {
        xxh3_128_with_seed(&self.bytes, self.seed)
    }
}

impl ReadCache {
    /// A cache of so many bytes; 0 keeps nothing. Keys are hashed with the seed.
    pub(crate) fn new(bytes: usize, seed: u64) -> Self {
        let bytes = bytes as u64;
        let items = (bytes / 8192).max(64) as usize;
        Self { items: Cache::with_weighter(items, bytes, Bytes), largest: bytes / LARGEST_PART, seed }
    }

    /// Begins a key.
    pub(crate) fn key(&self, kind: Kind) -> Key {
        Key::new(kind, self.seed)
    }

    fn put(&self, key: u128, item: Item) {
        if Bytes.weight(&key, &item) <= self.largest {
            self.items.insert(key, item);
        }
    }

    /// What is kept under a key; it is read where nothing is.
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

    /// A block of values.
    pub(crate) fn block<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Block, E>,
    ) -> Result<Arc<Block>, E> {
        let found = |item| if let Item::Block(block) = item { Some(block) } else { None };
        self.get(key, read, found, Item::Block)
    }

    /// A block of times.
    pub(crate) fn times<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Times, E>,
    ) -> Result<Arc<Times>, E> {
        let found = |item| if let Item::Times(times) = item { Some(times) } else { None };
        self.get(key, read, found, Item::Times)
    }

    /// Headers of blocks of log records.
    pub(crate) fn headers<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Headers, E>,
    ) -> Result<Arc<Headers>, E> {
        let found = |item| if let Item::Headers(headers) = item { Some(headers) } else { None };
        self.get(key, read, found, Item::Headers)
    }

    /// Counts of log records by minute.
    pub(crate) fn minutes<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<AllMinutes, E>,
    ) -> Result<Arc<AllMinutes>, E> {
        let found = |item| if let Item::Minutes(minutes) = item { Some(minutes) } else { None };
        self.get(key, read, found, Item::Minutes)
    }

    /// Who spans come from.
    pub(crate) fn contexts<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Contexts, E>,
    ) -> Result<Arc<Contexts>, E> {
        let found = |item| if let Item::Contexts(contexts) = item { Some(contexts) } else { None };
        self.get(key, read, found, Item::Contexts)
    }

    /// Which attributes may be in blocks of spans.
    pub(crate) fn span_filters<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<SpanFilters, E>,
    ) -> Result<Arc<SpanFilters>, E> {
        let found = |item| if let Item::SpanFilters(filters) = item { Some(filters) } else { None };
        self.get(key, read, found, Item::SpanFilters)
    }

    /// Traces of a generation, sorted.
    pub(crate) fn traces<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Vec<TraceId>, E>,
    ) -> Result<Arc<Vec<TraceId>>, E> {
        let found = |item| if let Item::Traces(traces) = item { Some(traces) } else { None };
        self.get(key, read, found, Item::Traces)
    }

    /// How many series of a generation may be kept with their labels.
    pub(crate) fn most_rows(&self) -> u64 {
        // Tests have few.
        if cfg!(test) { 3 } else { self.largest / ROW_BYTES }
    }

    /// The series of a generation that satisfy some matchers, where they are kept.
    pub(crate) fn known_rows(&self, key: u128) -> Option<Arc<Vec<Row>>> {
        self.items.get(&key).and_then(|item| if let Item::Rows(rows) = item { Some(rows) } else { None })
    }

    /// The series of a generation that satisfy some matchers.
    pub(crate) fn rows<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<Vec<Row>, E>,
    ) -> Result<Arc<Vec<Row>>, E> {
        let found = |item| if let Item::Rows(rows) = item { Some(rows) } else { None };
        self.get(key, read, found, Item::Rows)
    }

    /// Places under a key, where they are kept.
    pub(crate) fn known_places(&self, key: u128) -> Option<Arc<RoaringBitmap>> {
        self.items
            .get(&key)
            .and_then(|item| if let Item::Places(places) = item { Some(places) } else { None })
    }

    /// The places of the series of a generation that satisfy some matchers, or of generations that have some.
    pub(crate) fn places<E>(
        &self,
        key: u128,
        read: impl FnOnce() -> Result<RoaringBitmap, E>,
    ) -> Result<Arc<RoaringBitmap>, E> {
        let found = |item| if let Item::Places(places) = item { Some(places) } else { None };
        self.get(key, read, found, Item::Places)
    }

    /// Names or values of labels.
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
