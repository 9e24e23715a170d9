//! A pool of small chunks that backs the growing bit rows of a memtable, one row per series.
//!
//! With a separate allocation per series, a third of the memory would be spare capacity, and reallocations
//! would fragment the heap.

use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};

use super::paged_vec::{ITEMS_PER_PAGE, PagedVec};

const WORDS_PER_CHUNK: usize = 7;
const WORD_BITS: u32 = u32::BITS;
/// The pool grows in steps of this size.
pub(super) const PAGE_BYTES: usize = ITEMS_PER_PAGE * size_of::<BitChunk>();

#[derive(Clone, Debug)]
struct BitChunk {
    words: [[u8; 4]; WORDS_PER_CHUNK],
    /// The previous chunk of the row, or the next chunk of the free list.
    previous: ChunkLink,
}

/// The index of a chunk plus one, or 0 for no chunk.
type ChunkLink = u32;

/// The chunks of all rows of a memtable.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChunkPool {
    chunks: PagedVec<BitChunk>,
    free_list: ChunkLink,
    used_chunks: usize,
}

/// The tail of a row of bits. It buffers the last partial word, so that appending most samples does not touch
/// a chunk.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed)]
pub(crate) struct BitRow {
    last: ChunkLink,
    pending: u32,
    /// Bits written since the last full chunk: 32 times the words used in the last chunk (0 if it is full),
    /// plus the pending bits.
    fill: u8,
}

/// The bytes of a row, least significant bits first.
pub(crate) type RowBytes = SmallVec<[u8; 1024]>;

impl ChunkPool {
    /// Returns the size of the chunks in use, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.used_chunks * size_of::<BitChunk>()
    }

    /// Appends the low `count` bits of `bits`, at most 32. All higher bits must be zero.
    #[inline]
    pub(crate) fn put(&mut self, row: &mut BitRow, bits: u32, count: u32) {
        let fill = u32::from(row.fill);
        let combined = u64::from(row.pending) | u64::from(bits) << (fill % WORD_BITS);
        if fill % WORD_BITS + count < WORD_BITS {
            (row.pending, row.fill) = (combined as u32, (fill + count) as u8);
            return;
        }
        let word = (fill / WORD_BITS) as usize;
        if word == 0 {
            row.last = self.allocate(row.last);
        }
        if let Some(slot) = self.chunk_mut(row.last).and_then(|chunk| chunk.words.get_mut(word)) {
            *slot = (combined as u32).to_le_bytes();
        }
        row.pending = (combined >> WORD_BITS) as u32;
        row.fill = ((fill + count) % (WORDS_PER_CHUNK as u32 * WORD_BITS)) as u8;
    }

    /// Appends the low `count` bits of `bits`, at most 64. All higher bits must be zero.
    pub(crate) fn put_long(&mut self, row: &mut BitRow, bits: u64, count: u32) {
        self.put(row, bits as u32, count.min(WORD_BITS));
        self.put(row, (bits >> WORD_BITS) as u32, count.saturating_sub(WORD_BITS));
    }

    #[inline]
    fn chunk_mut(&mut self, link: ChunkLink) -> Option<&mut BitChunk> {
        self.chunks.get_mut((link as usize).checked_sub(1)?)
    }

    /// Allocates a chunk that follows `previous`, from the free list if possible.
    fn allocate(&mut self, previous: ChunkLink) -> ChunkLink {
        self.used_chunks += 1;
        let link = self.free_list;
        let Some(free) = self.chunk_mut(link) else {
            return self.chunks.push(BitChunk { words: Default::default(), previous }) as ChunkLink + 1;
        };
        self.free_list = std::mem::replace(&mut free.previous, previous);
        link
    }

    /// Returns the chunks of a row to the free list.
    pub(crate) fn release(&mut self, row: BitRow) {
        let mut link = row.last;
        let mut free = self.free_list;
        while let Some(chunk) = self.chunk_mut(link) {
            (link, free) = (std::mem::replace(&mut chunk.previous, free), link);
            self.used_chunks -= 1;
        }
        self.free_list = free;
    }

    /// Appends the complete words of a row to `out`, without the pending bits.
    pub(crate) fn copy_words(&self, row: BitRow, out: &mut RowBytes) {
        let chunk_at = |link: ChunkLink| self.chunks.get((link as usize).checked_sub(1)?);
        let chunks: SmallVec<[&BitChunk; 32]> =
            std::iter::successors(chunk_at(row.last), |chunk| chunk_at(chunk.previous)).collect();
        chunks.iter().rev().for_each(|chunk| out.extend_from_slice(chunk.words.as_flattened()));
        let unused = (WORDS_PER_CHUNK - usize::from(row.fill) / WORD_BITS as usize) % WORDS_PER_CHUNK;
        out.truncate(out.len() - unused * size_of::<u32>());
    }

    /// Appends a row to `out`, padded with zeros so that the bit reader can use its fast path up to the last
    /// bit.
    pub(crate) fn copy_padded(&self, row: BitRow, out: &mut RowBytes) {
        self.copy_words(row, out);
        out.extend_from_slice(&u128::from(row.pending).to_le_bytes());
    }

    /// Appends a row to `out` without padding.
    pub(crate) fn copy_exact(&self, row: BitRow, out: &mut RowBytes) {
        self.copy_words(row, out);
        let pending = (u32::from(row.fill) % WORD_BITS).div_ceil(u8::BITS) as usize;
        out.extend_from_slice(&{ row.pending }.to_le_bytes()[..pending]);
    }

    /// Encodes all chunks for a checkpoint. They keep their indexes, so links to them stay valid.
    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        out.u64(u64::from(self.free_list));
        out.u64(self.used_chunks as u64);
        out.u64(self.chunks.len() as u64);
        for chunk in self.chunks.iter() {
            out.raw(chunk.words.as_flattened());
            out.raw(&chunk.previous.to_le_bytes());
        }
    }

    /// Decodes the output of [`ChunkPool::encode`].
    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let free_list = input.u32()?;
        let used_chunks = input.u64()? as usize;
        let mut chunks = PagedVec::default();
        for _ in 0..input.count(size_of::<BitChunk>())? {
            let mut words = [[0u8; 4]; WORDS_PER_CHUNK];
            words.as_flattened_mut().copy_from_slice(input.raw(WORDS_PER_CHUNK * size_of::<u32>())?);
            chunks.push(BitChunk { words, previous: input.u32_le()? });
        }
        Ok(Self { chunks, free_list, used_chunks })
    }
}

impl BitRow {
    /// Encodes the row for a checkpoint, without its chunks.
    #[inline]
    pub(super) fn encode(self, out: &mut Writer<'_>) {
        let Self { last, pending, fill } = self;
        out.raw(&last.to_le_bytes());
        out.raw(&pending.to_le_bytes());
        out.u8(fill);
    }

    /// Decodes the output of [`BitRow::encode`].
    #[inline]
    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self { last: input.u32_le()?, pending: input.u32_le()?, fill: input.u8()? })
    }

    /// Returns a row with only the pending bits, for use after its [complete words](ChunkPool::copy_words)
    /// were spilled.
    pub(crate) fn without_words(self) -> Self {
        Self { last: 0, pending: self.pending, fill: self.fill % WORD_BITS as u8 }
    }
}
