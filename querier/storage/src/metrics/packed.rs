//! Columns that have stopped growing, one behind the other. Beside its bits a series takes ten bytes here, and
//! about eighty while it grows.

use super::chunks::{self, Chunks};
use super::column::{Column, Rest};
use super::stream::{Floats, Stream};

/// Bytes of a page. As many as in a page of chunks: one shard's columns then go where those of the shard before have been, and
/// the process does not grow while all pack theirs.
const PAGE: usize = chunks::PAGE_BYTES;
/// In the place of where a column begins: it was taken out.
const TAKEN: u32 = u32::MAX;

/// Columns by series id.
#[derive(Clone, Default)]
pub(super) struct Packed {
    /// Ascending ids, and where their floats begin, as if all pages before were full.
    series: Box<[(u32, u32)]>,
    /// The floats of a series are on one page, which is longer than the others if they need that.
    pages: Vec<Vec<u8>>,
    page_bytes: usize,
    /// By place, up to the last column that has more than floats.
    rests: Vec<Option<Box<Rest>>>,
    taken: usize,
}

impl Packed {
    /// Whether so many columns in these chunks can be packed: where each begins must fit into 32 bits.
    pub(super) fn can_hold(columns: usize, chunks: &Chunks) -> bool {
        // Any two pages in a row have more than fits on one.
        2 * (chunks.bytes() + columns * Stream::PACKED_EXTRA + PAGE) < TAKEN as usize
    }

    /// Packs the columns of different series, which it [can hold](Packed::can_hold).
    pub(super) fn new(mut columns: Vec<(u32, Stream, Option<Box<Rest>>)>, chunks: &Chunks) -> Self {
        columns.sort_unstable_by_key(|(id, ..)| *id);
        let (mut pages, mut floats) = (Vec::<Vec<u8>>::new(), Vec::new());
        let mut series = Vec::with_capacity(columns.len());
        let mut rests =
            Vec::with_capacity(columns.iter().rposition(|(.., rest)| rest.is_some()).map_or(0, |at| at + 1));
        for (id, stream, rest) in columns {
            if rest.is_some() {
                rests.resize(series.len(), None);
                rests.push(rest);
            }
            floats.clear();
            stream.pack(chunks, &mut floats);
            if pages.last().is_none_or(|page| page.len() + floats.len() > PAGE) {
                pages.push(Vec::with_capacity(PAGE.max(floats.len())));
            }
            let last = pages.len() - 1;
            series.push((id, (last * PAGE + pages[last].len()) as u32));
            pages[last].extend_from_slice(&floats);
        }
        pages.last_mut().into_iter().for_each(Vec::shrink_to_fit);
        let page_bytes = pages.iter().map(Vec::capacity).sum();
        Self { series: series.into(), pages, page_bytes, rests, taken: 0 }
    }

    /// How many columns are left.
    pub(super) fn len(&self) -> usize {
        self.series.len() - self.taken
    }

    /// Whether more columns were taken out than are left.
    pub(super) fn is_mostly_taken(&self) -> bool {
        self.taken > self.len()
    }

    /// The memory that it takes, without what columns have beside floats. It stays when they are taken out.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.series) + self.page_bytes + size_of_val(self.rests.as_slice())
    }

    /// The ids of the columns that are left.
    pub(super) fn keys(&self) -> impl Iterator<Item = &u32> {
        self.series.iter().filter(|(_, begin)| *begin != TAKEN).map(|(id, _)| id)
    }

    fn find(&self, id: u32) -> Option<usize> {
        // Where no series has left, ids have no gaps.
        let guess = id.checked_sub(self.series.first()?.0)? as usize;
        let place = match self.series.get(guess) {
            Some((known, _)) if *known == id => guess,
            _ => self.series.binary_search_by_key(&id, |(id, _)| *id).ok()?,
        };
        (self.series[place].1 != TAKEN).then_some(place)
    }

    pub(super) fn contains(&self, id: u32) -> bool {
        self.find(id).is_some()
    }

    fn floats(&self, place: usize) -> Floats<'_> {
        let begin = self.series[place].1 as usize;
        Floats::packed(&self.pages[begin / PAGE][begin % PAGE..])
    }

    /// The column of a series.
    pub(super) fn get(&self, id: u32) -> Option<Column<'_>> {
        let place = self.find(id)?;
        Some(Column { floats: self.floats(place), rest: self.rests.get(place).and_then(Option::as_deref) })
    }

    /// Takes the column of a series out, so that it can grow in these chunks.
    pub(super) fn take(&mut self, id: u32, chunks: &mut Chunks) -> Option<(Stream, Option<Box<Rest>>)> {
        let (place, mut stream) = (self.find(id)?, Stream::default());
        self.floats(place).read(|offset, value| {
            stream.push(chunks, offset, value);
            true
        });
        self.series[place].1 = TAKEN;
        self.taken += 1;
        Some((stream, self.rests.get_mut(place).and_then(Option::take)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(packed.pages.len() >= 4 && packed.pages.iter().any(|page| page.len() > PAGE));
        for (id, len) in (0..).zip(lens) {
            let floats = packed.get(id).unwrap().points(0, 0, i64::MAX).floats;
            assert!(floats.into_iter().eq((0..len).map(|at| value(id, at))), "{id}");
        }
    }
}
