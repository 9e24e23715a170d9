//! Reads pages through two caches: decoded pages in memory, and chunks of objects on disk.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tricord_model::ShardId;
use xxhash_rust::xxh3::xxh3_64;

use super::ColdBucket;
use super::cache::{CHUNK_BYTES, ChunkCache};
use super::object::{ObjectPath, read_range};
use super::page::Page;
use super::reads::ReaderColdState;
use crate::error::BucketError;
use crate::manifest::SEGMENT_BYTES;
use crate::{Error, StoreConfig};

/// The directory of the chunk cache, relative to the store.
const CACHE_DIR: &str = "cold-cache";
/// The page cache is this many times smaller than the read cache.
const PAGE_CACHE_DIVISOR: usize = 4;
/// Maximum number of chunks that a scan reads with one request. It divides the number of chunks per segment.
const MAX_READ_AHEAD_CHUNKS: u64 = 16;
/// A request reads at most the store's memory limit divided by this value, because many threads may read.
const REQUEST_MEMORY_DIVISOR: u64 = 256;

#[derive(Clone)]
struct PageWeighter;

impl Weighter<(u64, u64), Arc<Page>> for PageWeighter {
    fn weight(&self, _: &(u64, u64), page: &Arc<Page>) -> u64 {
        page.memory_bytes().max(1)
    }
}

/// A bucket with its caches.
pub(crate) struct ObjectFetcher {
    pub(crate) bucket: Arc<dyn ColdBucket>,
    pub(crate) chunks: ChunkCache,
    pub(crate) garbage: GarbageTracker,
    /// Decoded pages by object ID and offset, because consecutive lookups often need the same page.
    pages: Cache<(u64, u64), Arc<Page>, PageWeighter>,
    max_request_chunks: u64,
}

impl ObjectFetcher {
    pub(crate) fn open(
        bucket: Arc<dyn ColdBucket>,
        config: &StoreConfig,
        cache_bytes: u64,
    ) -> Result<Self, Error> {
        let page_cache_bytes = config.read_cache_bytes / PAGE_CACHE_DIVISOR;
        let request_chunks = config.memory_limit_bytes / REQUEST_MEMORY_DIVISOR / CHUNK_BYTES;
        Ok(Self {
            bucket,
            chunks: ChunkCache::open(&config.dir.join(CACHE_DIR), cache_bytes)?,
            garbage: GarbageTracker::default(),
            pages: Cache::with_weighter(page_cache_bytes >> 17, page_cache_bytes as u64, PageWeighter),
            max_request_chunks: 1 << request_chunks.clamp(1, MAX_READ_AHEAD_CHUNKS).ilog2(),
        })
    }

    /// Returns whether a page can be read without a request.
    pub(super) fn is_cached(&self, path: &ObjectPath<'_>, range: &Range<u64>) -> bool {
        let id = path.object.id.get();
        self.pages.contains_key(&(id, range.start))
            || chunks_of(range).all(|chunk| self.chunks.contains((id, chunk)))
    }

    /// Returns the page in `range` of an object.
    ///
    /// # Errors
    /// [`Error::Cold`] if the bucket is unavailable or the page is corrupt, or an error of `reader`'s limits.
    pub(super) fn page(
        &self,
        path: &ObjectPath<'_>,
        (range, checksum): (Range<u64>, u64),
        reader: Option<&ReaderColdState>,
    ) -> Result<Arc<Page>, Error> {
        let id = path.object.id.get();
        if range.end > path.object.bytes {
            return Err(Error::corrupt("page descriptor points outside its object"));
        }

        if let Some(page) = self.pages.get(&(id, range.start)) {
            reader.inspect(|reader| reader.record_cache_hit(range.end - range.start));
            return Ok(page);
        }

        // The cache may be corrupt, so read a corrupt page once more from the bucket.
        for _ in 0..2 {
            let bytes = self.read(path, range.clone(), reader)?;
            if xxh3_64(&bytes) == checksum {
                let page = Arc::new(Page::decode(bytes.into())?);
                self.pages.insert((id, range.start), Arc::clone(&page));
                return Ok(page);
            }
            chunks_of(&range).for_each(|chunk| self.chunks.remove((id, chunk)));
        }
        Err(path.corruption_at(range.start).into())
    }

    fn read(
        &self,
        path: &ObjectPath<'_>,
        range: Range<u64>,
        reader: Option<&ReaderColdState>,
    ) -> Result<Vec<u8>, Error> {
        let id = path.object.id.get();
        let mut out = vec![0; (range.end - range.start) as usize];
        let mut offset = range.start;

        while offset < range.end {
            let chunk = offset / CHUNK_BYTES;
            let rest = &mut out[(offset - range.start) as usize..];
            let len = range.end.min((chunk + 1) * CHUNK_BYTES) - offset;
            if self.chunks.read((id, chunk), offset % CHUNK_BYTES, &mut rest[..len as usize]) {
                reader.inspect(|reader| reader.record_cache_hit(len));
                offset += len;
                continue;
            }

            let read_ahead = reader.map_or(u64::MAX, |reader| reader.predictor.lock().read_ahead_chunks(id));
            let run = self.uncached_run(path, offset..range.end, read_ahead.min(self.max_request_chunks));
            reader.map_or(Ok(()), |reader| reader.begin_request(run.end - run.start))?;
            let bytes = read_range(&*self.bucket, path.locate(run.clone()))?;
            self.store(id, run.start, &bytes);

            let needed = &bytes[(offset - run.start) as usize..(range.end.min(run.end) - run.start) as usize];
            rest[..needed.len()].copy_from_slice(needed);
            offset += needed.len() as u64;
        }
        Ok(out)
    }

    /// Returns the bytes to request for the start of `needed`: the adjacent uncached chunks of its segment that
    /// are needed or in the same aligned group of `group_chunks`. Aligned groups serve scans in both directions.
    fn uncached_run(&self, path: &ObjectPath<'_>, needed: Range<u64>, group_chunks: u64) -> Range<u64> {
        let id = path.object.id.get();
        let chunks = chunks_of(&needed);
        let is_uncached = |chunk: &u64| !self.chunks.contains((id, *chunk));
        let group_start = chunks.start / group_chunks * group_chunks;
        let segment_end = (needed.start / SEGMENT_BYTES + 1) * (SEGMENT_BYTES / CHUNK_BYTES);
        let limit = chunks.end.max(group_start + group_chunks).min(segment_end);
        let first = (group_start..chunks.start).rev().take_while(is_uncached).last().unwrap_or(chunks.start);
        let last = (chunks.start + 1..limit).take_while(is_uncached).last().unwrap_or(chunks.start);
        first * CHUNK_BYTES..path.object.bytes.min((last + 1) * CHUNK_BYTES)
    }

    fn store(&self, id: u64, offset: u64, bytes: &[u8]) {
        for (chunk, bytes) in (offset / CHUNK_BYTES..).zip(bytes.chunks(CHUNK_BYTES as usize)) {
            self.chunks.insert((id, chunk), bytes);
        }
    }

    /// Loads the chunks of several pages into the cache concurrently. A missing or corrupt object is ignored,
    /// because reading its page reports it.
    ///
    /// # Errors
    /// [`Error::Cold`] if the bucket is unavailable, or an error of `reader`'s limits.
    pub(super) fn prefetch(
        &self,
        pages: &[(ObjectPath<'_>, Range<u64>)],
        reader: &ReaderColdState,
    ) -> Result<(), Error> {
        let mut requests = Vec::new();
        let mut targets = Vec::new();
        for (path, range) in pages.iter().filter(|(path, range)| range.end <= path.object.bytes) {
            let id = path.object.id.get();
            let Some(chunk) = chunks_of(range).find(|chunk| !self.chunks.contains((id, *chunk))) else {
                continue;
            };

            let run = self.uncached_run(path, chunk * CHUNK_BYTES..range.end, 1);
            reader.begin_request(run.end - run.start)?;
            requests.push(path.locate(run.clone()));
            targets.push((id, run));
        }

        let mut outage = None;
        self.bucket.read_ranges(&requests, &mut |index, result| match (targets.get(index), result) {
            (Some((id, run)), Ok(bytes)) if bytes.len() as u64 == run.end - run.start => {
                self.store(*id, run.start, &bytes);
            }
            (_, Err(error @ BucketError::Unavailable(_))) => outage = Some(error),
            _ => {}
        });
        outage.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// Returns the indexes of the chunks that overlap a byte range.
fn chunks_of(range: &Range<u64>) -> Range<u64> {
    range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES)
}

/// The time at which each garbage file of each shard was first found.
#[derive(Default)]
pub(crate) struct GarbageTracker(Mutex<HashMap<ShardId, HashMap<String, i64>>>);

impl GarbageTracker {
    /// Replaces the garbage of a shard with `names`. Returns those that were found at least `delay_ms` ago.
    pub(crate) fn update(
        &self,
        shard: ShardId,
        names: &HashSet<&String>,
        now_ms: i64,
        delay_ms: i64,
    ) -> Vec<String> {
        let mut shards = self.0.lock();
        let found_at = shards.entry(shard).or_default();
        found_at.retain(|name, _| names.contains(name));
        let files = names.len() - found_at.len();
        if files > 0 {
            tracing::info!(shard = shard.0, files, delay_ms, "scheduled the deletion of unused cold files");
        }
        let is_due = |name: &&String| *found_at.entry((*name).clone()).or_insert(now_ms) <= now_ms - delay_ms;
        names.iter().copied().filter(is_due).cloned().collect()
    }
}
