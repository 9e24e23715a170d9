//! A pool of small chunks that backs the growing bit rows of a memtable, one row per series.
//!
//! With a separate allocation per series, a third of the memory would be spare capacity, and reallocations
//! would fragment the heap.

use smallvec::SmallVec;

use super::paged::{PAGE, Paged};

const WORDS: usize = 7;
const WORD_BITS: u32 = u32::BITS;
/// The pool grows in steps of this size.
pub(super) const PAGE_BYTES: usize = PAGE * size_of::<Chunk>();

#[derive(Clone, Debug)]
struct Chunk {
    words: [[u8; 4]; WORDS],
    /// The previous chunk of the row, or the next chunk of the free list.
    before: Link,
}

/// The index of a chunk plus one, or 0 for no chunk.
type Link = u32;

/// The chunks of all rows of a memtable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chunks {
    all: Paged<Chunk>,
    free: Link,
    used: usize,
}

/// The tail of a row of bits. It buffers the last partial word, so that appending most samples does not touch
/// a chunk.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed)]
pub(crate) struct Row {
    last: Link,
    pending: u32,
    /// Bits written since the last full chunk: 32 times the words used in the last chunk (0 if it is full),
    /// plus the pending bits.
    fill: u8,
}

/// The bytes of a row, least significant bits first.
pub(crate) type RowBytes = SmallVec<[u8; 1024]>;

impl Chunks {
    /// Returns the size of the chunks in use, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.used * size_of::<Chunk>()
    }

    /// Appends the low `count` bits of `bits`, at most 32. All higher bits must be zero.
    #[inline]
    pub(crate) fn put(&mut self, row: &mut Row, bits: u32, count: u32) {
        let fill = u32::from(row.fill);
        let all = u64::from(row.pending) | u64::from(bits) << (fill % WORD_BITS);
        if fill % WORD_BITS + count < WORD_BITS {
            (row.pending, row.fill) = (all as u32, (fill + count) as u8);
            return;
        }
        let word = (fill / WORD_BITS) as usize;
        if word == 0 {
            row.last = self.begin(row.last);
        }
        if let Some(place) = self.linked(row.last).and_then(|chunk| chunk.words.get_mut(word)) {
            *place = (all as u32).to_le_bytes();
        }
        row.pending = (all >> WORD_BITS) as u32;
        row.fill = ((fill + count) % (WORDS as u32 * WORD_BITS)) as u8;
    }

    /// Appends the low `count` bits of `bits`, at most 64. All higher bits must be zero.
    pub(crate) fn put_long(&mut self, row: &mut Row, bits: u64, count: u32) {
        self.put(row, bits as u32, count.min(WORD_BITS));
        self.put(row, (bits >> WORD_BITS) as u32, count.saturating_sub(WORD_BITS));
    }

    #[inline]
    fn linked(&mut self, link: Link) -> Option<&mut Chunk> {
        self.all.get_mut((link as usize).checked_sub(1)?)
    }

    /// Allocates a chunk that follows `previous`, from the free list if possible.
    fn begin(&mut self, before: Link) -> Link {
        self.used += 1;
        let link = self.free;
        let Some(free) = self.linked(link) else {
            return self.all.push(Chunk { words: Default::default(), before }) as Link + 1;
        };
        self.free = std::mem::replace(&mut free.before, before);
        link
    }

    /// Returns the chunks of a row to the free list.
    pub(crate) fn release(&mut self, row: Row) {
        let (mut link, mut free) = (row.last, self.free);
        while let Some(chunk) = self.linked(link) {
            (link, free) = (std::mem::replace(&mut chunk.before, free), link);
            self.used -= 1;
        }
        self.free = free;
    }

    /// Appends the complete words of a row to `out`, without the pending bits.
    pub(crate) fn words(&self, row: Row, into: &mut RowBytes) {
        let linked = |link: Link| self.all.get((link as usize).checked_sub(1)?);
        let chunks: SmallVec<[&Chunk; 32]> =
            std::iter::successors(linked(row.last), |chunk| linked(chunk.before)).collect();
        chunks.iter().rev().for_each(|chunk| into.extend_from_slice(chunk.words.as_flattened()));
        let unused = (WORDS - usize::from(row.fill) / WORD_BITS as usize) % WORDS;
        into.truncate(into.len() - unused * size_of::<u32>());
    }

    /// Appends a row to `out`, padded with zeros so that the bit reader can use its fast path up to the last
    /// bit.
    pub(crate) fn read(&self, row: Row, into: &mut RowBytes) {
        self.words(row, into);
        into.extend_from_slice(&u128::from(row.pending).to_le_bytes());
    }

    /// Appends a row to `out` without padding.
    pub(crate) fn copy(&self, row: Row, into: &mut RowBytes) {
        self.words(row, into);
        let pending = (u32::from(row.fill) % WORD_BITS).div_ceil(u8::BITS) as usize;
        into.extend_from_slice(&{ row.pending }.to_le_bytes()[..pending]);
    }
}

impl Row {
    /// Returns a row with only the pending bits, for use after its [complete words](ChunkPool::copy_words)
    /// were spilled.
    pub(crate) fn without_words(self) -> Self {
        Self { last: 0, pending: self.pending, fill: self.fill % WORD_BITS as u8 }
    }
}
