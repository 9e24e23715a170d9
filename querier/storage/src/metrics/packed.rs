//! Contiguous storage for columns that have stopped growing. The overhead per series is 10 bytes, compared
//! with about 80 for a growing column.

use super::chunks::{self, Chunks};
use super::column::Rest;
use super::stream::{Floats, Stream};

/// Same size as a page of the chunk pool. The allocator can then reuse the pages that one shard freed for the
/// next shard, so memory usage does not grow while all shards pack their columns.
const PAGE: usize = chunks::PAGE_BYTES;
/// The offset that marks a removed column.
const TAKEN: u32 = u32::MAX;

/// Read-only columns by series ID.
#[derive(Clone, Default)]
pub(super) struct Packed {
    /// Series IDs in ascending order, each with the offset of its samples. Offsets assume that all earlier
    /// pages are full.
    series: Box<[(u32, u32)]>,
    pages: Pages,
    /// Parallel to `series`. Ends at the last column that has non-float data.
    rests: Vec<Option<Box<Rest>>>,
    taken: usize,
    /// Whether the encoded samples have moved to the scratch file, leaving only column headers in the pages.
    is_spilled: bool,
}

/// Pages of packed columns. A column never spans pages; an oversized column gets a larger page.
#[derive(Clone, Default)]
struct Pages {
    all: Vec<Vec<u8>>,
    bytes: usize,
}

impl Pages {
    /// Packs the columns into pages, and stores the offset of each in the accompanying reference.
    fn of<'a>(all: impl Iterator<Item = (Floats<'a>, &'a mut u32)>) -> Self {
        let (mut pages, mut bytes) = (Vec::<Vec<u8>>::new(), Vec::new());
        for (floats, begin) in all {
            bytes.clear();
            floats.pack(&mut bytes);
            if pages.last().is_none_or(|page| page.len() + bytes.len() > PAGE) {
                pages.push(Vec::with_capacity(PAGE.max(bytes.len())));
            }
            let last = pages.len() - 1;
            *begin = (last * PAGE + pages[last].len()) as u32;
            pages[last].extend_from_slice(&bytes);
        }
        pages.last_mut().into_iter().for_each(Vec::shrink_to_fit);
        Self { bytes: pages.iter().map(Vec::capacity).sum(), all: pages }
    }

    fn floats(&self, begin: u32) -> Floats<'_> {
        Floats::packed(&self.all[begin as usize / PAGE][begin as usize % PAGE..])
    }
}

/// Returns the index of `id` in a list that is sorted by ID.
pub(super) fn place_of(series: &[(u32, u32)], id: u32) -> Option<usize> {
    // IDs are contiguous unless a series was evicted.
    let guess = id.checked_sub(series.first()?.0)? as usize;
    match series.get(guess) {
        Some((known, _)) if *known == id => Some(guess),
        _ => series.binary_search_by_key(&id, |(id, _)| *id).ok(),
    }
}

impl Packed {
    /// Returns whether every offset would fit in 32 bits after packing `columns` columns from `chunks`.
    pub(super) fn can_hold(columns: usize, chunks: &Chunks) -> bool {
        // Pages are at least half full on average, because any two consecutive pages hold more than one page
        // of data.
        2 * (chunks.bytes() + columns * Stream::PACKED_EXTRA + PAGE) < TAKEN as usize
    }

    /// Packs the columns, which must have distinct IDs and pass [`PackedColumns::can_hold`].
    pub(super) fn new(mut columns: Vec<(u32, Stream, Option<Box<Rest>>)>, chunks: &Chunks) -> Self {
        columns.sort_unstable_by_key(|(id, ..)| *id);
        let mut series: Box<[_]> = columns.iter().map(|(id, ..)| (*id, 0)).collect();
        let floats = columns.iter().map(|(_, stream, _)| stream.floats(chunks));
        let pages = Pages::of(floats.zip(series.iter_mut().map(|(_, begin)| begin)));
        let with_rest = columns.iter().rposition(|(.., rest)| rest.is_some()).map_or(0, |at| at + 1);
        let rests = columns[..with_rest].iter_mut().map(|(.., rest)| rest.take()).collect();
        Self { series, pages, rests, taken: 0, is_spilled: false }
    }

    /// Returns the approximate number of bytes that a spill would free.
    pub(super) fn spillable_bytes(&self) -> usize {
        if self.is_spilled { 0 } else { self.pages.bytes }
    }

    /// Drops the encoded samples of all columns after they were written to the scratch file.
    pub(super) fn spilled(&mut self) {
        if !std::mem::replace(&mut self.is_spilled, true) {
            let left = self.series.iter_mut().map(|(_, begin)| begin).filter(|begin| **begin != TAKEN);
            self.pages = Pages::of(left.map(|begin| (self.pages.floats(*begin).all_spilled(), begin)));
        }
    }

    /// Returns the number of remaining columns.
    pub(super) fn len(&self) -> usize {
        self.series.len() - self.taken
    }

    /// Returns whether more than half of the columns have been removed.
    pub(super) fn is_mostly_taken(&self) -> bool {
        self.taken > self.len()
    }

    /// Returns the memory usage in bytes, excluding non-float data. Removing a column does not reduce it.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.series) + self.pages.bytes + size_of_val(self.rests.as_slice())
    }

    /// Returns the series IDs of the remaining columns.
    pub(super) fn keys(&self) -> impl Iterator<Item = &u32> {
        self.series.iter().filter(|(_, begin)| *begin != TAKEN).map(|(id, _)| id)
    }

    fn find(&self, id: u32) -> Option<usize> {
        place_of(&self.series, id).filter(|place| self.series[*place].1 != TAKEN)
    }

    pub(super) fn contains(&self, id: u32) -> bool {
        self.find(id).is_some()
    }

    /// Returns the encoded samples and the non-float data of a series.
    pub(super) fn get(&self, id: u32) -> Option<(Floats<'_>, Option<&Rest>)> {
        let place = self.find(id)?;
        Some((self.pages.floats(self.series[place].1), self.rests.get(place).and_then(Option::as_deref)))
    }

    /// Removes the column of a series and returns its non-float data.
    pub(super) fn take(&mut self, id: u32) -> Option<Box<Rest>> {
        let place = self.find(id)?;
        self.series[place].1 = TAKEN;
        self.taken += 1;
        self.rests.get_mut(place)?.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::column::Column;

    #[test]
    fn columns_of_any_length_are_found_on_their_pages() {
        let mut chunks = Chunks::default();
        let lens = [300, 1_500, 1, 9_000, 1_500, 1_500, 1_500, 5];
        let value = |id: u32, at: u32| f64::from(id + at).sqrt();
        let column = |(id, len): (u32, u32)| {
            let mut stream = Stream::default();
            (0..len).for_each(|at| stream.push(&mut chunks, at, value(id, at)));
            (id, stream, None)
        };
        let packed = Packed::new((0..).zip(lens).map(column).collect(), &chunks);
        assert!(packed.pages.all.len() >= 4 && packed.pages.all.iter().any(|page| page.len() > PAGE));
        for (id, len) in (0..).zip(lens) {
            let column = Column { floats: packed.get(id).unwrap().0, spilled: None, rest: None };
            let floats = column.between(0, 0, i64::MAX).floats;
            assert!(floats.into_iter().eq((0..len).map(|at| value(id, at))), "{id}");
        }
    }
}
