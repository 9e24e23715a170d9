//! The unflushed log records or spans of one tenant, shard and window: immutable segments of columnar blocks,
//! followed by a small write buffer.
//!
//! Applying a WAL entry only appends a chunk to the buffer. A background thread seals the buffer into a segment
//! and merges adjacent segments of similar size. Most queries read only segments, so one that needs a buffered
//! chunk seals the buffer first. Neither step holds a shard lock, and neither changes the result of a query.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tricord_model::allocation;

use crate::Error;

/// A buffer of this size is sealed regardless of its age. Its segment is too large to be merged, so a high write
/// rate causes no merges.
pub(crate) const FULL_BUFFER_BYTES: usize = 2 << 20;
/// A buffer of this size is sealed at [`MAX_LARGE_BUFFER_AGE_MS`], so that a query has little left to seal.
const LARGE_BUFFER_BYTES: usize = 256 << 10;
const MAX_LARGE_BUFFER_AGE_MS: i64 = 5_000;
/// The age at which a buffer is sealed. Every block has a fixed cost, so smaller blocks are not worthwhile.
const MAX_BUFFER_AGE_MS: i64 = 20_000;
/// Only a query or a flush seals a smaller buffer, because its block would take more memory than its chunks.
const MIN_SEALED_BYTES: usize = 8 << 10;
/// The approximate limit for the uncompressed size of a segment. It bounds the memory of sealing and merging.
const MAX_SEGMENT_BYTES: usize = 8 << 20;
/// A segment is merged with the newer ones when they are together this many times its size.
const MERGE_RATIO: usize = 4;
/// Adjacent segments of at most this total uncompressed size are always merged.
const SMALL_SEGMENTS_BYTES: usize = 16 << 10;
/// The value of `first_seen_ms` if maintenance has not seen the current buffer.
const NOT_SEEN: i64 = i64::MIN;

/// Selects the buffers that maintenance seals.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MaintenanceMode {
    /// Seals the buffers that are full or old at this time.
    Periodic { now_ms: i64 },
    /// Seals only the full buffers, because a flush will probably encode the others soon.
    Backfill { now_ms: i64 },
    /// Seals buffers regardless of their age. The WAL replay uses it, because it has no clock.
    Replay,
}

/// The size of a chunk or segment.
pub(crate) trait DataSize {
    /// Returns the approximate size of the records before compression.
    fn uncompressed_bytes(&self) -> usize;

    /// Returns the approximate memory usage.
    fn memory_bytes(&self) -> usize;

    /// Returns the size that counts toward [`MIN_SEALED_BYTES`]. A tiny chunk counts with its memory usage, which is
    /// many times the size of its records.
    fn buffered_bytes(&self) -> usize {
        self.uncompressed_bytes().max(self.memory_bytes())
    }
}

/// Returns the total uncompressed size of chunks or segments.
pub(crate) fn uncompressed_bytes<T: DataSize>(items: &[Arc<T>]) -> usize {
    items.iter().map(|item| item.uncompressed_bytes()).sum()
}

/// An immutable set of columnar blocks.
pub(crate) trait Segment: DataSize + Sized {
    /// The records that one WAL entry adds to the buffer.
    type Chunk: DataSize;

    /// Encodes `chunks`, which follow the `earlier` segments in the WAL.
    fn seal(chunks: &[Arc<Self::Chunk>], earlier: &[Arc<Self>]) -> Result<Self, Error>;

    /// Combines adjacent segments, which are in WAL order.
    fn merge(segments: &[Arc<Self>]) -> Result<Self, Error>;
}

/// Segments and buffered chunks, both in WAL order. The chunks follow the segments.
pub(crate) struct SegmentContents<S: Segment> {
    pub(crate) segments: Vec<Arc<S>>,
    pub(crate) buffer: Vec<Arc<S::Chunk>>,
}

impl<S: Segment> SegmentContents<S> {
    fn memory_bytes(&self) -> usize {
        let segments = self.segments.iter().map(|segment| segment.memory_bytes());
        let chunks = self.buffer.iter().map(|chunk| chunk.memory_bytes());
        segments.chain(chunks).sum()
    }

    /// Returns the segments, followed by a temporary one with the buffered chunks.
    pub(crate) fn into_segments(mut self) -> Result<Vec<Arc<S>>, Error> {
        if !self.buffer.is_empty() {
            self.segments.push(Arc::new(S::seal(&self.buffer, &self.segments)?));
        }
        Ok(self.segments)
    }

    /// Returns whether the buffer is large enough for maintenance to seal it.
    fn is_worth_sealing(&self) -> bool {
        let sizes = self.buffer.iter().map(|chunk| chunk.buffered_bytes());
        sizes.sum::<usize>() >= MIN_SEALED_BYTES
    }
}

/// A list of segments with its write buffer. Memtables share it with readers.
pub(crate) struct SegmentList<S: Segment> {
    contents: Mutex<SegmentContents<S>>,
    /// The memory usage of `contents`. It is written under their lock.
    memory_bytes: AtomicUsize,
    /// Whether a chunk or segment was added since the last maintenance.
    has_changed: AtomicBool,
    /// The time at which maintenance first saw the current buffer. It is written under the lock of `contents`.
    first_seen_ms: AtomicI64,
    /// Whether the buffer had at least [`LARGE_BUFFER_BYTES`] at the last maintenance.
    is_buffer_large: AtomicBool,
    /// Serializes sealing.
    sealing: Mutex<()>,
    /// Serializes merging.
    merging: Mutex<()>,
}

impl<S: Segment> Default for SegmentList<S> {
    fn default() -> Self {
        Self::new(SegmentContents { segments: Vec::new(), buffer: Vec::new() })
    }
}

impl<S: Segment> SegmentList<S> {
    pub(crate) fn new(contents: SegmentContents<S>) -> Self {
        Self {
            memory_bytes: AtomicUsize::new(contents.memory_bytes()),
            contents: Mutex::new(contents),
            has_changed: AtomicBool::new(true),
            first_seen_ms: AtomicI64::new(NOT_SEEN),
            is_buffer_large: AtomicBool::new(false),
            sealing: Mutex::new(()),
            merging: Mutex::new(()),
        }
    }

    /// Appends a chunk to the buffer.
    pub(crate) fn push(&self, chunk: S::Chunk) {
        let mut contents = self.contents.lock();
        self.memory_bytes.fetch_add(chunk.memory_bytes(), Ordering::Relaxed);
        self.has_changed.store(true, Ordering::Relaxed);
        contents.buffer.push(Arc::new(chunk));
    }

    /// Returns the segments and the buffer, without sealing it.
    pub(crate) fn contents(&self) -> SegmentContents<S> {
        let contents = self.contents.lock();
        SegmentContents { segments: contents.segments.clone(), buffer: contents.buffer.clone() }
    }

    /// Returns the uncompressed size of the buffer, including the chunks that are being sealed.
    pub(crate) fn buffer_bytes(&self) -> usize {
        uncompressed_bytes(&self.contents.lock().buffer)
    }

    /// Returns the approximate memory usage.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Returns the segments. If `is_needed` accepts a buffered chunk, the buffer is sealed first.
    pub(crate) fn read(&self, is_needed: impl Fn(&S::Chunk) -> bool) -> Result<Vec<Arc<S>>, Error> {
        let contents = self.contents.lock();
        if !contents.buffer.iter().any(|chunk| is_needed(chunk)) {
            return Ok(contents.segments.clone());
        }

        // The segment outlives the query, so the query's memory budget must not include it.
        drop(contents);
        allocation::without_account(|| self.seal())?;
        Ok(self.contents.lock().segments.clone())
    }

    /// Returns the segments and the chunks that `is_needed` accepts, if the buffer is too small to be worth sealing.
    pub(crate) fn read_small_buffer(
        &self,
        is_needed: impl Fn(&S::Chunk) -> bool,
    ) -> Option<SegmentContents<S>> {
        let contents = self.contents.lock();
        let is_small = self.memory_bytes() < MIN_SEALED_BYTES || !contents.is_worth_sealing();
        is_small.then(|| SegmentContents {
            segments: contents.segments.clone(),
            buffer: contents.buffer.iter().filter(|chunk| is_needed(chunk)).cloned().collect(),
        })
    }

    /// Seals all chunks that are in the buffer now.
    pub(crate) fn seal(&self) -> Result<(), Error> {
        let _sealing = self.sealing.lock();
        let mut remaining = self.contents.lock().buffer.len();

        while remaining > 0 {
            let SegmentContents { segments, buffer } = self.contents();
            let count = leading_chunk_count(&buffer[..remaining]);
            let segment = S::seal(&buffer[..count], &segments)?;

            let mut contents = self.contents.lock();
            contents.segments.push(Arc::new(segment));
            contents.buffer = contents.buffer.split_off(count);
            remaining -= count;

            self.memory_bytes.store(contents.memory_bytes(), Ordering::Relaxed);
            self.has_changed.store(true, Ordering::Relaxed);
            self.first_seen_ms.store(NOT_SEEN, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Merges the segments that `choose` selects from their uncompressed sizes. Returns whether it selected any.
    pub(crate) fn merge(&self, choose: impl FnOnce(&[usize]) -> Option<Range<usize>>) -> Result<bool, Error> {
        let _merging = self.merging.lock();
        let segments = self.contents.lock().segments.clone();
        let sizes: Vec<usize> = segments.iter().map(|segment| segment.uncompressed_bytes()).collect();
        let Some(range) = choose(&sizes) else { return Ok(false) };

        // Sealing only appends, so the range stays valid.
        let merged = S::merge(&segments[range.clone()])?;
        let mut contents = self.contents.lock();
        contents.segments.splice(range, [Arc::new(merged)]);
        self.memory_bytes.store(contents.memory_bytes(), Ordering::Relaxed);
        Ok(true)
    }

    /// Returns whether maintenance may have work to do. Takes no lock, because most lists are idle.
    pub(crate) fn is_due(&self, mode: MaintenanceMode) -> bool {
        match mode {
            MaintenanceMode::Periodic { now_ms } => {
                self.has_changed.load(Ordering::Relaxed) || self.is_buffer_old(now_ms)
            }
            MaintenanceMode::Backfill { .. } => self.has_changed.load(Ordering::Relaxed),
            MaintenanceMode::Replay => true,
        }
    }

    fn is_buffer_old(&self, now_ms: i64) -> bool {
        let is_large = self.is_buffer_large.load(Ordering::Relaxed);
        let max_age_ms = if is_large { MAX_LARGE_BUFFER_AGE_MS } else { MAX_BUFFER_AGE_MS };

        // A negative age means that the clock was set back.
        let first_seen_ms = self.first_seen_ms.load(Ordering::Relaxed);
        first_seen_ms != NOT_SEEN && !(0..max_age_ms).contains(&now_ms.saturating_sub(first_seen_ms))
    }

    /// Seals the buffer if `mode` selects it, and runs the merges that are due.
    pub(crate) fn maintain(&self, mode: MaintenanceMode) -> Result<(), Error> {
        let should_seal = match mode {
            MaintenanceMode::Periodic { now_ms } => self.inspect_buffer(now_ms) || self.is_buffer_old(now_ms),
            MaintenanceMode::Backfill { now_ms } => self.inspect_buffer(now_ms),
            MaintenanceMode::Replay => self.contents.lock().is_worth_sealing(),
        };
        if should_seal {
            self.seal()?;
        }
        self.run_due_merges()
    }

    /// Records the state of the buffer for [`SegmentList::is_due`]. Returns whether the buffer is full.
    fn inspect_buffer(&self, now_ms: i64) -> bool {
        let contents = self.contents.lock();
        let bytes = uncompressed_bytes(&contents.buffer);

        self.has_changed.store(false, Ordering::Relaxed);
        self.is_buffer_large.store(bytes >= LARGE_BUFFER_BYTES, Ordering::Relaxed);
        if self.first_seen_ms.load(Ordering::Relaxed) == NOT_SEEN && contents.is_worth_sealing() {
            self.first_seen_ms.store(now_ms, Ordering::Relaxed);
        }

        bytes >= FULL_BUFFER_BYTES
    }

    /// Merges adjacent segments until no merge is due.
    pub(crate) fn run_due_merges(&self) -> Result<(), Error> {
        while self.merge(due_merge)? {}
        Ok(())
    }
}

/// Returns the number of leading chunks that fill one segment.
fn leading_chunk_count<C: DataSize>(chunks: &[Arc<C>]) -> usize {
    let mut bytes = 0;
    let last = chunks.iter().position(|chunk| {
        bytes += chunk.uncompressed_bytes();
        bytes >= MAX_SEGMENT_BYTES
    });
    last.map_or(chunks.len(), |last| last + 1)
}

/// Returns the oldest segments that are due for a merge. A merge multiplies the size of its oldest segment, so
/// the number of segments and the number of times that a record is rewritten are both logarithmic.
fn due_merge(sizes: &[usize]) -> Option<Range<usize>> {
    (0..sizes.len()).find_map(|start| {
        let mut end = start;
        let mut total = 0;
        while end < sizes.len() && total + sizes[end] <= MAX_SEGMENT_BYTES {
            total += sizes[end];
            end += 1;
        }

        let is_due = total <= SMALL_SEGMENTS_BYTES || total >= (MERGE_RATIO + 1) * sizes[start];
        (is_due && end > start + 1).then_some(start..end)
    })
}
