//! Contiguous storage for columns that have stopped growing. The overhead per series is 10 bytes, compared
//! with about 80 for a growing column.

use std::sync::Arc;

use tricord_model::codec::{CodecError, Reader, Writer};

use super::chunks::{self, ChunkPool};
use super::column_view::NonFloatData;
use super::sample_encoding::{EncodedSamples, SampleEncoder};

/// Same size as a page of the chunk pool. The allocator can then reuse the pages that one shard freed for the
/// next shard, so memory usage does not grow while all shards pack their columns.
const PACKED_PAGE_BYTES: usize = chunks::PAGE_BYTES;
/// The offset that marks a removed column.
const REMOVED_OFFSET: u32 = u32::MAX;

/// Read-only columns by series ID.
#[derive(Clone, Default)]
pub(super) struct PackedColumns {
    /// Series IDs in ascending order, each with the offset of its samples. Offsets assume that all earlier
    /// pages are full.
    series: Box<[(u32, u32)]>,
    pages: PackedPages,
    /// Parallel to `series`. Ends at the last column that has non-float data.
    non_floats: Vec<Option<Arc<NonFloatData>>>,
    removed: usize,
    /// Whether the encoded samples have moved to the scratch file, leaving only column headers in the pages.
    is_spilled: bool,
}

/// Pages of packed columns. A column never spans pages; an oversized column gets a larger page.
#[derive(Clone, Default)]
struct PackedPages {
    pages: Vec<Vec<u8>>,
    bytes: usize,
}

impl PackedPages {
    /// Packs the columns into pages, and writes each column's offset to the `&mut u32` that is paired with
    /// it.
    fn from_columns<'a>(columns: impl Iterator<Item = (EncodedSamples<'a>, &'a mut u32)>) -> Self {
        let mut pages = Vec::<Vec<u8>>::new();
        let mut bytes = Vec::new();
        for (floats, offset) in columns {
            bytes.clear();
            floats.pack(&mut bytes);
            if pages.last().is_none_or(|page| page.len() + bytes.len() > PACKED_PAGE_BYTES) {
                pages.push(Vec::with_capacity(PACKED_PAGE_BYTES.max(bytes.len())));
            }
            let last = pages.len() - 1;
            *offset = (last * PACKED_PAGE_BYTES + pages[last].len()) as u32;
            pages[last].extend_from_slice(&bytes);
        }
        pages.last_mut().into_iter().for_each(Vec::shrink_to_fit);
        Self { bytes: pages.iter().map(Vec::capacity).sum(), pages }
    }

    fn floats(&self, offset: u32) -> EncodedSamples<'_> {
        EncodedSamples::from_packed(
            &self.pages[offset as usize / PACKED_PAGE_BYTES][offset as usize % PACKED_PAGE_BYTES..],
        )
    }
}

/// Returns the index of `id` in a list that is sorted by ID.
pub(super) fn index_of_id(series: &[(u32, u32)], id: u32) -> Option<usize> {
    // IDs are contiguous unless a series was evicted.
    let guess = id.checked_sub(series.first()?.0)? as usize;
    match series.get(guess) {
        Some((guessed_id, _)) if *guessed_id == id => Some(guess),
        _ => series.binary_search_by_key(&id, |(id, _)| *id).ok(),
    }
}

/// Encodes a list of series IDs in ascending order, each with an offset.
pub(super) fn encode_offsets(series: &[(u32, u32)], out: &mut Writer<'_>) {
    out.u64(series.len() as u64);
    let mut previous_id = 0u32;
    let mut previous_offset = 0u32;
    for &(id, offset) in series {
        out.u64(u64::from(id.wrapping_sub(previous_id)));
        out.u64(u64::from(offset.wrapping_sub(previous_offset)));
        (previous_id, previous_offset) = (id, offset);
    }
}

/// Decodes the output of [`encode_offsets`].
pub(super) fn decode_offsets(input: &mut Reader<'_>) -> Result<Box<[(u32, u32)]>, CodecError> {
    let count = input.count(2)?;
    let mut series = Vec::with_capacity(count);
    let mut id = 0u32;
    let mut offset = 0u32;
    for _ in 0..count {
        (id, offset) = (id.wrapping_add(input.u32()?), offset.wrapping_add(input.u32()?));
        series.push((id, offset));
    }
    Ok(series.into_boxed_slice())
}

impl PackedColumns {
    /// Returns whether every offset would fit in 32 bits after packing `columns` columns from `chunks`.
    pub(super) fn can_hold(columns: usize, chunks: &ChunkPool) -> bool {
        // Pages are at least half full on average, because any two consecutive pages hold more than one page
        // of data.
        2 * (chunks.bytes() + columns * SampleEncoder::MAX_PACKED_OVERHEAD_BYTES + PACKED_PAGE_BYTES)
            < REMOVED_OFFSET as usize
    }

    /// Packs the columns, which must have distinct IDs and pass [`PackedColumns::can_hold`].
    pub(super) fn new(
        mut columns: Vec<(u32, SampleEncoder, Option<Arc<NonFloatData>>)>,
        chunks: &ChunkPool,
    ) -> Self {
        columns.sort_unstable_by_key(|(id, ..)| *id);
        let mut series: Box<[_]> = columns.iter().map(|(id, ..)| (*id, 0)).collect();
        let floats = columns.iter().map(|(_, encoder, _)| encoder.floats(chunks));
        let pages = PackedPages::from_columns(floats.zip(series.iter_mut().map(|(_, offset)| offset)));
        let non_float_len =
            columns.iter().rposition(|(.., non_float)| non_float.is_some()).map_or(0, |index| index + 1);
        let non_floats =
            columns[..non_float_len].iter_mut().map(|(.., non_float)| non_float.take()).collect();
        Self { series, pages, non_floats, removed: 0, is_spilled: false }
    }

    /// Returns the approximate number of bytes that a spill would free.
    pub(super) fn spillable_bytes(&self) -> usize {
        if self.is_spilled { 0 } else { self.pages.bytes }
    }

    /// Drops the encoded samples of all columns after they were written to the scratch file.
    pub(super) fn mark_spilled(&mut self) {
        if !std::mem::replace(&mut self.is_spilled, true) {
            let remaining =
                self.series.iter_mut().map(|(_, offset)| offset).filter(|offset| **offset != REMOVED_OFFSET);
            self.pages = PackedPages::from_columns(
                remaining.map(|offset| (self.pages.floats(*offset).into_spilled(), offset)),
            );
        }
    }

    /// Returns the number of remaining columns.
    pub(super) fn len(&self) -> usize {
        self.series.len() - self.removed
    }

    /// Returns whether more than half of the columns have been removed.
    pub(super) fn is_mostly_removed(&self) -> bool {
        self.removed > self.len()
    }

    /// Returns the memory usage in bytes, excluding non-float data. Removing a column does not reduce it.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.series) + self.pages.bytes + size_of_val(self.non_floats.as_slice())
    }

    /// Returns the series IDs of the remaining columns.
    pub(super) fn keys(&self) -> impl Iterator<Item = &u32> {
        self.series.iter().filter(|(_, offset)| *offset != REMOVED_OFFSET).map(|(id, _)| id)
    }

    fn find(&self, id: u32) -> Option<usize> {
        index_of_id(&self.series, id).filter(|index| self.series[*index].1 != REMOVED_OFFSET)
    }

    pub(super) fn contains(&self, id: u32) -> bool {
        self.find(id).is_some()
    }

    /// Returns the encoded samples and the non-float data of a series.
    pub(super) fn get(&self, id: u32) -> Option<(EncodedSamples<'_>, Option<&NonFloatData>)> {
        let index = self.find(id)?;
        Some((self.pages.floats(self.series[index].1), self.non_floats.get(index).and_then(Option::as_deref)))
    }

    /// Removes the column of a series and returns its non-float data.
    pub(super) fn remove(&mut self, id: u32) -> Option<Arc<NonFloatData>> {
        let index = self.find(id)?;
        self.series[index].1 = REMOVED_OFFSET;
        self.removed += 1;
        self.non_floats.get_mut(index)?.take()
    }

    /// Encodes the columns for a checkpoint.
    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        let Self { series, pages, non_floats, removed, is_spilled } = self;
        encode_offsets(series, out);
        out.u64(pages.pages.len() as u64);
        pages.pages.iter().for_each(|page| out.bytes(page));
        out.u64(non_floats.len() as u64);
        non_floats.iter().for_each(|non_float| NonFloatData::encode(non_float.as_deref(), out));
        out.u64(*removed as u64);
        out.u8(u8::from(*is_spilled));
    }

    /// Decodes the output of [`PackedColumns::encode`].
    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let series = decode_offsets(input)?;
        let mut pages = PackedPages::default();
        let mut non_floats = Vec::new();
        for _ in 0..input.count(1)? {
            let page = input.bytes()?;
            pages.bytes += page.len();
            pages.pages.push(page.to_vec());
        }
        for _ in 0..input.count(1)? {
            non_floats.push(NonFloatData::decode(input)?);
        }
        Ok(Self { series, pages, non_floats, removed: input.u64()? as usize, is_spilled: input.u8()? != 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::column_view::SeriesColumn;

    #[test]
    fn reads_columns_of_any_length_across_pages() {
        let mut chunks = ChunkPool::default();
        let lens = [300, 1_500, 1, 9_000, 1_500, 1_500, 1_500, 5];
        let value = |id: u32, index: u32| f64::from(id + index).sqrt();
        let column = |(id, len): (u32, u32)| {
            let mut encoder = SampleEncoder::default();
            (0..len).for_each(|index| encoder.push(&mut chunks, index, value(id, index)));
            (id, encoder, None)
        };
        let packed = PackedColumns::new((0..).zip(lens).map(column).collect(), &chunks);
        assert!(
            packed.pages.pages.len() >= 4
                && packed.pages.pages.iter().any(|page| page.len() > PACKED_PAGE_BYTES)
        );
        for (id, len) in (0..).zip(lens) {
            let column = SeriesColumn { floats: packed.get(id).unwrap().0, spilled: None, non_float: None };
            let floats = column.points_between(0, 0, i64::MAX).floats;
            assert!(floats.into_iter().eq((0..len).map(|index| value(id, index))), "{id}");
        }
    }
}
