//! Rows of bits that grow side by side in one pool of small chunks. With an allocation for each series a third of the
//! memory would lie unused, and more would be lost between those that have moved.

use smallvec::SmallVec;

use super::paged::{PAGE, Paged};

/// Words of a chunk.
const WORDS: usize = 7;
const WORD_BITS: u32 = u32::BITS;
/// The pool grows by so much at a time.
pub(super) const PAGE_BYTES: usize = PAGE * size_of::<Chunk>();

#[derive(Clone, Debug)]
struct Chunk {
    words: [[u8; 4]; WORDS],
    /// The chunk before it in its row, or the next free one.
    before: Link,
}

/// One more than the place of a chunk; 0 for none.
type Link = u32;

/// The chunks of all rows of a memtable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chunks {
    all: Paged<Chunk>,
    free: Link,
    used: usize,
}

/// The end of a row. Its last bits wait here, so that most samples touch no chunk.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed)]
pub(crate) struct Row {
    last: Link,
    pending: u32,
    /// The words of the last chunk that are taken, but 0 for all, times 32, and the bits that are pending.
    fill: u8,
}

/// The bytes of a row, lowest bits first.
pub(crate) type RowBytes = SmallVec<[u8; 1024]>;

impl Chunks {
    /// The memory of the chunks in use.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.used * size_of::<Chunk>()
    }

    /// Appends at most 32 bits; none may be set above them.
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

    /// Appends at most 64 bits; none may be set above them.
    pub(crate) fn put_long(&mut self, row: &mut Row, bits: u64, count: u32) {
        self.put(row, bits as u32, count.min(WORD_BITS));
        self.put(row, (bits >> WORD_BITS) as u32, count.saturating_sub(WORD_BITS));
    }

    #[inline]
    fn linked(&mut self, link: Link) -> Option<&mut Chunk> {
        self.all.get_mut((link as usize).checked_sub(1)?)
    }

    /// A chunk behind another.
    fn begin(&mut self, before: Link) -> Link {
        self.used += 1;
        let link = self.free;
        let Some(free) = self.linked(link) else {
            return self.all.push(Chunk { words: Default::default(), before }) as Link + 1;
        };
        self.free = std::mem::replace(&mut free.before, before);
        link
    }

    /// Gives the chunks of a row to others.
    pub(crate) fn release(&mut self, row: Row) {
        let (mut link, mut free) = (row.last, self.free);
        while let Some(chunk) = self.linked(link) {
            (link, free) = (std::mem::replace(&mut chunk.before, free), link);
            self.used -= 1;
        }
        self.free = free;
    }

    /// Appends the whole words of a row: all but the bits that are pending.
    pub(crate) fn words(&self, row: Row, into: &mut RowBytes) {
        let linked = |link: Link| self.all.get((link as usize).checked_sub(1)?);
        let chunks: SmallVec<[&Chunk; 32]> =
            std::iter::successors(linked(row.last), |chunk| linked(chunk.before)).collect();
        chunks.iter().rev().for_each(|chunk| into.extend_from_slice(chunk.words.as_flattened()));
        let unused = (WORDS - usize::from(row.fill) / WORD_BITS as usize) % WORDS;
        into.truncate(into.len() - unused * size_of::<u32>());
    }

    /// Appends a row, with zeros behind it, so that its last bits are read as quickly as all others.
    pub(crate) fn read(&self, row: Row, into: &mut RowBytes) {
        self.words(row, into);
        into.extend_from_slice(&u128::from(row.pending).to_le_bytes());
    }

    /// Appends the bytes of a row, and no more.
    pub(crate) fn copy(&self, row: Row, into: &mut RowBytes) {
        self.words(row, into);
        let pending = (u32::from(row.fill) % WORD_BITS).div_ceil(u8::BITS) as usize;
        into.extend_from_slice(&{ row.pending }.to_le_bytes()[..pending]);
    }
}

impl Row {
    /// What is left of it without its [whole words](Chunks::words).
    pub(crate) fn without_words(self) -> Self {
        Self { last: 0, pending: self.pending, fill: self.fill % WORD_BITS as u8 }
    }
}
