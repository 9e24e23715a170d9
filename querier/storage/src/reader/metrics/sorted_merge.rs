//! A lazy k-way merge that lists the series of the head and several generations in label order, without
//! duplicates.
//!
//! Generations are sorted by metric name first, which matches label order for most series. The exceptions are
//! series with a label that sorts before `__name__`. The caller sorts these in memory, together with the
//! series of the head.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::vec;

use roaring::RoaringBitmap;
use tricord_model::{Labels, METRIC_NAME};

use crate::Error;
use crate::codecs::postings;
use crate::generation::{GenerationReader, StoredValue};
use crate::metrics::flush::SERIES_PER_INDEX_BLOCK;

/// Merges a sorted in-memory list with a cursor for each generation.
pub(super) struct SortedSeriesMerge<'a> {
    in_memory: vec::IntoIter<Labels>,
    on_disk: Vec<GenerationCursor<'a>>,
    /// The next label set of each source. Source 0 is `in_memory`, and source `n` is `on_disk[n - 1]`.
    heads: BinaryHeap<Reverse<(Labels, usize)>>,
    last: Option<Labels>,
}

impl<'a> SortedSeriesMerge<'a> {
    /// `in_memory` must be sorted.
    pub(super) fn new(in_memory: Vec<Labels>, on_disk: Vec<GenerationCursor<'a>>) -> Result<Self, Error> {
        let mut merge =
            Self { in_memory: in_memory.into_iter(), on_disk, heads: BinaryHeap::new(), last: None };
        for source in 0..=merge.on_disk.len() {
            if let Some(labels) = merge.next_from(source)? {
                merge.heads.push(Reverse((labels, source)));
            }
        }
        Ok(merge)
    }

    fn next_from(&mut self, source: usize) -> Result<Option<Labels>, Error> {
        match source.checked_sub(1).and_then(|source| self.on_disk.get_mut(source)) {
            Some(cursor) => cursor.next(),
            None => Ok(self.in_memory.next()),
        }
    }

    /// Returns the next label set, or `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<Labels>, Error> {
        while let Some(source) = self.heads.peek().map(|Reverse((_, source))| *source) {
            let following = self.next_from(source)?;
            let Some(mut first) = self.heads.peek_mut() else { break };
            let labels = match following {
                Some(following) => std::mem::replace(&mut first.0.0, following),
                None => PeekMut::pop(first).0.0,
            };
            // Skip duplicates, because a series appears in many generations.
            if self.last.as_ref() != Some(&labels) {
                self.last = Some(labels.clone());
                return Ok(Some(labels));
            }
        }
        Ok(None)
    }
}

/// Iterates over selected series of a generation in label order. Excludes series with a label that sorts
/// before `__name__`, because storage order differs from label order for them.
pub(super) struct GenerationCursor<'a> {
    reader: GenerationReader<'a>,
    named: roaring::bitmap::IntoIter,
    /// Series without a metric name. They are first in storage order but last in label order.
    nameless: roaring::bitmap::IntoIter,
    index_block: Option<(u32, StoredValue<'a>)>,
}

impl<'a> GenerationCursor<'a> {
    /// Creates a cursor over `positions`, or over all series if that is `None`. Returns `None` if there are
    /// no series. Series with a label that sorts before `__name__` are passed to `on_unordered` instead.
    pub(super) fn new(
        reader: GenerationReader<'a>,
        positions: Option<RoaringBitmap>,
        on_unordered: &mut dyn FnMut(Labels) -> Result<(), Error>,
    ) -> Result<Option<Self>, Error> {
        let mut named = match positions {
            Some(positions) => positions,
            None => {
                let mut positions = RoaringBitmap::new();
                positions.insert_range(0..reader.series_count()?);
                positions
            }
        };
        if named.is_empty() {
            return Ok(None);
        }

        let mut unordered = RoaringBitmap::new();
        reader.scan_label_names(&mut |name| {
            if name < METRIC_NAME {
                reader.scan_label_values(name, &mut |_, encoded| {
                    unordered |= postings::decode(encoded)?;
                    Ok(true)
                })?;
            }
            Ok(name < METRIC_NAME)
        })?;
        unordered &= &named;
        named -= &unordered;

        let mut first_named = None;
        reader.scan_label_values(METRIC_NAME, &mut |_, encoded| {
            first_named = postings::decode(encoded)?.min();
            Ok(false)
        })?;

        // Series without a metric name precede the first named series.
        let mut nameless = RoaringBitmap::new();
        if first_named != Some(0) {
            nameless = named.clone();
            if let Some(first) = first_named {
                nameless.remove_range(first..);
            }
            named -= &nameless;
        }

        reader.scan_series(&unordered, &mut |_, series| on_unordered(series.labels()?))?;
        let named = named.into_iter();
        let nameless = nameless.into_iter();
        Ok(Some(Self { reader, named, nameless, index_block: None }))
    }

    fn next(&mut self) -> Result<Option<Labels>, Error> {
        let Some(position) = self.named.next().or_else(|| self.nameless.next()) else { return Ok(None) };
        let number = position / SERIES_PER_INDEX_BLOCK;
        let block = match self.index_block.take() {
            Some((loaded, block)) if loaded == number => block,
            _ => self.reader.series_block(number)?,
        };
        let (_, block) = self.index_block.insert((number, block));
        self.reader.decode_labels(block, position).map(Some)
    }
}
