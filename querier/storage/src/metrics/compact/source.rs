//! Cursors over the input of a compaction: one tenant's series and exemplars in each source generation, in
//! storage order.

use std::cmp::{Ordering, Reverse};
use std::collections::{BinaryHeap, VecDeque};

use smallvec::SmallVec;
use tricord_model::{Exemplar, Labels, SeriesPoints};
use tricord_promql::downsampling::untag_kept_samples;

use super::tombstone_filter::{DROPPED_POSITION, DeletedExemplars, TombstoneFilter};
use crate::Error;
use crate::generation::{GenerationCursor, GenerationReader, StoredValue};
use crate::keys::{self, KeySection};
use crate::metrics::disk::{decode_exemplar_block, series_at};
use crate::metrics::flush::{SERIES_PER_INDEX_BLOCK, cmp_by_name};
use crate::metrics::merge::SampleMerger;
use crate::metrics::sample_runs::{LoadedBlocks, SampleRun};
use crate::tombstone::DeletedRanges;

/// Maximum number of timestamp blocks that a source keeps loaded between series.
const MAX_LOADED_TIME_BLOCKS: usize = 64;

/// Labels that are ordered by [`cmp_by_name`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LabelsByName(pub(crate) Labels);

impl Ord for LabelsByName {
    fn cmp(&self, other: &Self) -> Ordering {
        cmp_by_name(&self.0, &other.0)
    }
}

impl PartialOrd for LabelsByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A cursor over the series of one source generation.
struct SourceCursor<'a> {
    reader: GenerationReader<'a>,
    count: u32,
    next_position: u32,
    index_block: Option<(u32, StoredValue<'a>)>,
    blocks: LoadedBlocks,
}

impl<'a> SourceCursor<'a> {
    fn new(reader: GenerationReader<'a>) -> Result<Self, Error> {
        let count = reader.series_count()?;
        Ok(Self { reader, count, next_position: 0, index_block: None, blocks: LoadedBlocks::default() })
    }

    /// Returns the labels of the next series, or `None` at the end.
    fn peek_labels(&mut self) -> Result<Option<Labels>, Error> {
        if self.next_position >= self.count {
            return Ok(None);
        }
        let (block, slot) = self.current_index_block()?;
        series_at(block, slot)?.labels().map(Some)
    }

    /// Returns the index block that contains the next series, and the slot of the series in it.
    fn current_index_block(&mut self) -> Result<(&StoredValue<'a>, usize), Error> {
        let number = self.next_position / SERIES_PER_INDEX_BLOCK;
        let block = match self.index_block.take() {
            Some((loaded, block)) if loaded == number => block,
            _ => self.reader.series_block(number)?,
        };
        let (_, block) = self.index_block.insert((number, block));
        Ok((block, (self.next_position % SERIES_PER_INDEX_BLOCK) as usize))
    }

    /// Adds the samples of the next series to `merger` and advances the cursor. Skips the time ranges that
    /// `deleted_ranges` returns for the series fingerprint.
    fn read_next(
        &mut self,
        labels: &Labels,
        deleted_ranges: impl FnOnce(u128) -> DeletedRanges,
        merger: &mut SampleMerger,
    ) -> Result<SampleCounts, Error> {
        let (block, slot) = self.current_index_block()?;
        let row = series_at(block, slot)?.to_row(labels.clone());
        self.blocks.release_blocks(MAX_LOADED_TIME_BLOCKS);
        let run = self.blocks.find_run(&self.reader, row.location, i64::MIN, i64::MAX)?;
        let ranges = deleted_ranges(row.fingerprint);
        self.next_position += 1;

        let total = run.map_or(0, SampleRun::len);
        if ranges.is_empty() {
            self.blocks.read(run.as_slice(), merger)?;
            return Ok(SampleCounts { samples: total, deleted: 0, has_tombstone: false });
        }

        let remaining =
            run.map(|run| self.blocks.without_ranges(run, &ranges)).transpose()?.unwrap_or_default();
        self.blocks.read(&remaining, merger)?;
        let samples = remaining.into_iter().map(SampleRun::len).sum();
        Ok(SampleCounts { samples, deleted: total - samples, has_tombstone: true })
    }
}

/// Numbers of samples read and deleted for one series.
#[derive(Default)]
struct SampleCounts {
    samples: usize,
    deleted: usize,
    /// Whether any tombstone matches the series.
    has_tombstone: bool,
}

/// A k-way merge of the series of several generations. Yields each series once, in storage order, with its
/// samples from all sources.
pub(crate) struct SeriesMerger<'a> {
    sources: Vec<SourceCursor<'a>>,
    heads: BinaryHeap<Reverse<(LabelsByName, usize)>>,
    /// For each source, the new position of every series read so far.
    pub(crate) new_positions: Vec<Vec<u32>>,
    /// Number of samples dropped because of a duplicate timestamp.
    pub(crate) duplicates: u64,
    /// Number of samples dropped because of a tombstone.
    pub(crate) deleted: u64,
    filter: TombstoneFilter,
    count: u32,
}

impl<'a> SeriesMerger<'a> {
    /// `readers` must be in WAL order, and in the same order as the sources of `filter`.
    pub(crate) fn new(readers: Vec<GenerationReader<'a>>, filter: TombstoneFilter) -> Result<Self, Error> {
        let sources = readers.into_iter().map(SourceCursor::new).collect::<Result<Vec<_>, _>>()?;
        let new_positions = sources.iter().map(|_| Vec::new()).collect();
        let heads = BinaryHeap::new();
        let mut merged = Self { sources, heads, new_positions, duplicates: 0, deleted: 0, filter, count: 0 };
        (0..merged.sources.len()).try_for_each(|source| merged.advance(source))?;
        Ok(merged)
    }

    fn advance(&mut self, source: usize) -> Result<(), Error> {
        if let Some(labels) = self.sources[source].peek_labels()? {
            self.heads.push(Reverse((LabelsByName(labels), source)));
        }
        Ok(())
    }

    /// Returns the next series with its samples. For a duplicate timestamp, the earliest source wins. Skips
    /// series whose samples and exemplars are all deleted.
    pub(crate) fn next(&mut self) -> Result<Option<(Labels, SeriesPoints)>, Error> {
        while let Some(Reverse((LabelsByName(labels), first))) = self.heads.pop() {
            let mut merger = SampleMerger::default();
            let mut counts = SampleCounts::default();
            let mut has_exemplars = false;
            let mut series_sources: SmallVec<[usize; 8]> = SmallVec::from_slice(&[first]);
            while let Some(Reverse((LabelsByName(next_labels), _))) = self.heads.peek() {
                if *next_labels != labels {
                    break;
                }
                let Some(Reverse((_, source))) = self.heads.pop() else { break };
                series_sources.push(source);
            }

            for source in &series_sources {
                let position = self.new_positions[*source].len() as u32;
                has_exemplars |= self.filter.has_exemplars(*source, position);
                self.read_source(*source, &labels, &mut merger, &mut counts)?;
            }
            let mut points = merger.finish();
            untag_kept_samples(&labels, &mut points);
            self.deleted += counts.deleted as u64;

            let is_dropped = points.is_empty() && counts.has_tombstone && !has_exemplars;
            let position = if is_dropped { DROPPED_POSITION } else { self.count };
            series_sources.into_iter().for_each(|source| self.new_positions[source].push(position));
            if !is_dropped {
                self.count += 1;
                self.duplicates += (counts.samples - points.len()) as u64;
                return Ok(Some((labels, points)));
            }
        }
        Ok(None)
    }

    fn read_source(
        &mut self,
        source: usize,
        labels: &Labels,
        merger: &mut SampleMerger,
        totals: &mut SampleCounts,
    ) -> Result<(), Error> {
        let Self { sources, filter, .. } = self;
        let counts = sources[source].read_next(
            labels,
            |fingerprint| filter.deleted_ranges(source, fingerprint, labels),
            merger,
        )?;
        totals.samples += counts.samples;
        totals.deleted += counts.deleted;
        totals.has_tombstone |= counts.has_tombstone;
        self.advance(source)
    }
}

/// A cursor over the exemplars of one source generation, grouped by the new positions of their series.
pub(crate) struct ExemplarCursor<'a> {
    cursor: GenerationCursor<'a>,
    block: VecDeque<(u32, Vec<Exemplar>)>,
    new_positions: Vec<u32>,
    deleted: DeletedExemplars,
}

impl<'a> ExemplarCursor<'a> {
    pub(crate) fn new(
        reader: &GenerationReader<'a>,
        new_positions: Vec<u32>,
        deleted: DeletedExemplars,
    ) -> Result<Self, Error> {
        let prefix = keys::section(reader.prefix(), KeySection::Exemplars);
        let cursor = reader.source()?.cursor(keys::DATA, &prefix, &keys::prefix_end(&prefix))?;
        Ok(Self { cursor, block: VecDeque::new(), new_positions, deleted })
    }

    /// Returns the new position of the next series that has exemplars, or `None` at the end.
    pub(crate) fn peek_position(&mut self) -> Result<Option<u32>, Error> {
        while self.block.is_empty() {
            let Some((_, block)) = self.cursor.item() else { return Ok(None) };
            self.block = decode_exemplar_block(block)?.into();
            for (id, exemplars) in &mut self.block {
                if let Some(ranges) = self.deleted.ranges.get(id) {
                    exemplars.retain(|exemplar| !ranges.contains(exemplar.t_ms));
                }
            }
            self.block.retain(|(_, exemplars)| !exemplars.is_empty());
            self.cursor.advance()?;
        }
        let Some((id, _)) = self.block.front() else { return Ok(None) };
        let position = self.new_positions.get(*id as usize).copied();
        position
            .map(Some)
            .ok_or_else(|| Error::corrupt("exemplars refer to a series that is not in the index"))
    }

    /// Returns the exemplars of the series that [`Self::peek_position`] returned, and advances the cursor.
    pub(crate) fn take_exemplars(&mut self) -> Vec<Exemplar> {
        self.block.pop_front().map(|(_, exemplars)| exemplars).unwrap_or_default()
    }
}
