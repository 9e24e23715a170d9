//! Cursors over the input of a compaction: one tenant's series and exemplars in each source generation, in
//! storage order.

use std::cmp::{Ordering, Reverse};
use std::collections::{BinaryHeap, VecDeque};

use smallvec::SmallVec;
use tricord_model::{Exemplar, Labels, Points};
use tricord_rocks::{Cursor, Rocks};

use super::hidden::{GONE, Hidden, HiddenExemplars};
use crate::Error;
use crate::metrics::deletes::Ranges;
use crate::metrics::disk::{exemplars_in, series_in};
use crate::metrics::flush::{SERIES_PER_INDEX_BLOCK, by_name};
use crate::metrics::merge::Pieces;
use crate::metrics::pieces::{Blocks, Piece};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};
use crate::window::source::StoredValue;

/// Maximum number of timestamp blocks that a source keeps loaded between series.
const MAX_TIMES: usize = 64;

/// Labels that are ordered by [`cmp_by_name`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ByName(pub(crate) Labels);

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> Ordering {
        by_name(&self.0, &other.0)
    }
}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A cursor over the series of one source generation.
struct Series<'a> {
    disk: GenerationReader<'a>,
    count: u32,
    next: u32,
    index: Option<(u32, StoredValue<'a>)>,
    blocks: Blocks,
}

impl<'a> Series<'a> {
    fn new(disk: GenerationReader<'a>) -> Result<Self, Error> {
        let count = disk.series_count()?;
        Ok(Self { disk, count, next: 0, index: None, blocks: Blocks::default() })
    }

    /// Returns the labels of the next series, or `None` at the end.
    fn labels(&mut self) -> Result<Option<Labels>, Error> {
        if self.next >= self.count {
            return Ok(None);
        }
        let (block, at) = self.open()?;
        series_in(block, at)?.labels().map(Some)
    }

    /// Returns the index block that contains the next series, and the slot of the series in it.
    fn open(&mut self) -> Result<(&StoredValue<'a>, usize), Error> {
        let number = self.next / SERIES_PER_INDEX_BLOCK;
        let block = match self.index.take() {
            Some((open, block)) if open == number => block,
            _ => self.disk.series_block(number)?,
        };
        let (_, block) = self.index.insert((number, block));
        Ok((block, (self.next % SERIES_PER_INDEX_BLOCK) as usize))
    }

    /// Adds the samples of the next series to `merger` and advances the cursor. Skips the time ranges that
    /// `deleted_ranges` returns for the series fingerprint.
    fn take(
        &mut self,
        labels: &Labels,
        hidden: impl FnOnce(u128) -> Ranges,
        all: &mut Pieces,
    ) -> Result<Taken, Error> {
        let (block, at) = self.open()?;
        let row = series_in(block, at)?.row(labels.clone());
        self.blocks.let_go(MAX_TIMES);
        let piece = self.blocks.find(&self.disk, row.place, i64::MIN, i64::MAX)?;
        let ranges = hidden(row.fingerprint);
        self.next += 1;
        let found = piece.map_or(0, Piece::len);
        if ranges.is_empty() {
            self.blocks.read(piece.as_slice(), all)?;
            return Ok(Taken { samples: found, deleted: 0, is_hidden: false });
        }
        let left = piece.map(|piece| self.blocks.without(piece, &ranges)).transpose()?.unwrap_or_default();
        self.blocks.read(&left, all)?;
        let samples = left.into_iter().map(Piece::len).sum();
        Ok(Taken { samples, deleted: found - samples, is_hidden: true })
    }
}

/// Numbers of samples read and deleted for one series.
#[derive(Default)]
struct Taken {
    samples: usize,
    deleted: usize,
    /// Whether any tombstone matches the series.
    is_hidden: bool,
}

/// A k-way merge of the series of several generations. Yields each series once, in storage order, with its
/// samples from all sources.
pub(crate) struct MergedSeries<'a> {
    sources: Vec<Series<'a>>,
    heads: BinaryHeap<Reverse<(ByName, usize)>>,
    /// For each source, the new position of every series read so far.
    pub(crate) places: Vec<Vec<u32>>,
    /// Number of samples dropped because of a duplicate timestamp.
    pub(crate) repeated: u64,
    /// Number of samples dropped because of a tombstone.
    pub(crate) deleted: u64,
    hidden: Hidden,
    count: u32,
}

impl<'a> MergedSeries<'a> {
    /// `readers` must be in WAL order, and in the same order as the sources of `filter`.
    pub(crate) fn new(disks: Vec<GenerationReader<'a>>, hidden: Hidden) -> Result<Self, Error> {
        let sources = disks.into_iter().map(Series::new).collect::<Result<Vec<_>, _>>()?;
        let places = sources.iter().map(|_| Vec::new()).collect();
        let heads = BinaryHeap::new();
        let mut merged = Self { sources, heads, places, repeated: 0, deleted: 0, hidden, count: 0 };
        (0..merged.sources.len()).try_for_each(|at| merged.advance(at))?;
        Ok(merged)
    }

    fn advance(&mut self, at: usize) -> Result<(), Error> {
        if let Some(labels) = self.sources[at].labels()? {
            self.heads.push(Reverse((ByName(labels), at)));
        }
        Ok(())
    }

    /// Returns the next series with its samples. For a duplicate timestamp, the earliest source wins. Skips
    /// series whose samples and exemplars are all deleted.
    pub(crate) fn next(&mut self) -> Result<Option<(Labels, Points)>, Error> {
        while let Some(Reverse((ByName(labels), first))) = self.heads.pop() {
            let mut all = Pieces::default();
            let (mut taken, mut stays) = (Taken::default(), false);
            let mut of: SmallVec<[usize; 8]> = SmallVec::from_slice(&[first]);
            while let Some(Reverse((ByName(same), _))) = self.heads.peek() {
                if *same != labels {
                    break;
                }
                let Some(Reverse((_, at))) = self.heads.pop() else { break };
                of.push(at);
            }
            for at in &of {
                let place = self.places[*at].len() as u32;
                stays |= self.hidden.has_exemplars(*at, place);
                self.take(*at, &labels, &mut all, &mut taken)?;
            }
            let points = all.finish();
            self.deleted += taken.deleted as u64;
            let is_gone = points.is_empty() && taken.is_hidden && !stays;
            let place = if is_gone { GONE } else { self.count };
            of.into_iter().for_each(|at| self.places[at].push(place));
            if !is_gone {
                self.count += 1;
                self.repeated += (taken.samples - points.len()) as u64;
                return Ok(Some((labels, points)));
            }
        }
        Ok(None)
    }

    fn take(&mut self, at: usize, labels: &Labels, all: &mut Pieces, sum: &mut Taken) -> Result<(), Error> {
        let Self { sources, hidden, .. } = self;
        let of = sources[at].take(labels, |fingerprint| hidden.ranges(at, fingerprint, labels), all)?;
        sum.samples += of.samples;
        sum.deleted += of.deleted;
        sum.is_hidden |= of.is_hidden;
        self.advance(at)
    }
}

/// A cursor over the exemplars of one source generation, grouped by the new positions of their series.
pub(crate) struct Exemplars<'a> {
    cursor: Cursor<'a>,
    block: VecDeque<(u32, Vec<Exemplar>)>,
    places: Vec<u32>,
    hidden: HiddenExemplars,
}

impl<'a> Exemplars<'a> {
    pub(crate) fn new(
        rocks: &'a Rocks,
        disk: &GenerationReader<'_>,
        places: Vec<u32>,
        hidden: HiddenExemplars,
    ) -> Result<Self, Error> {
        let prefix = keys::section(disk.prefix(), Section::Exemplars);
        let cursor = rocks.cursor(keys::DATA, &prefix, &keys::after(&prefix))?;
        Ok(Self { cursor, block: VecDeque::new(), places, hidden })
    }

    /// Returns the new position of the next series that has exemplars, or `None` at the end.
    pub(crate) fn place(&mut self) -> Result<Option<u32>, Error> {
        while self.block.is_empty() {
            let Some((_, block)) = self.cursor.item() else {
                self.cursor.status()?;
                return Ok(None);
            };
            self.block = exemplars_in(block)?.into();
            for (id, exemplars) in &mut self.block {
                if let Some(ranges) = self.hidden.ranges.get(id) {
                    exemplars.retain(|exemplar| !ranges.contains(exemplar.t_ms));
                }
            }
            self.block.retain(|(_, exemplars)| !exemplars.is_empty());
            self.cursor.advance();
        }
        let Some((id, _)) = self.block.front() else { return Ok(None) };
        let place = self.places.get(*id as usize).copied();
        place.map(Some).ok_or_else(|| Error::corrupt("exemplars are of a series that is not there"))
    }

    /// Returns the exemplars of the series that [`Self::peek_position`] returned, and advances the cursor.
    pub(crate) fn take(&mut self) -> Vec<Exemplar> {
        self.block.pop_front().map(|(_, exemplars)| exemplars).unwrap_or_default()
    }
}
