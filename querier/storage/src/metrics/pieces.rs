//! Locates and decodes the samples of series on disk.
//!
//! A query first goes through the blocks in order and locates the sample runs of all series. It then decodes
//! each series in one step, into a buffer of exactly the right size. If the loaded blocks exceed a memory
//! limit, the runs found so far are decoded before more blocks are loaded.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use smallvec::SmallVec;

use super::deletes::Ranges;
use super::merge::Pieces;
use super::registry::FastMap;
use super::values::{Block, Scratch};
use crate::Error;
use crate::window::cache::{Place, Times};
use crate::window::disk::GenerationReader;

/// When the loaded blocks exceed this size, pending runs are decoded. Tests use a small limit so that they
/// reach it too.
const HELD_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };

/// Consecutive samples of one series that are not decoded yet. Refers to blocks in [`LoadedBlocks`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Piece {
    /// Index of the loaded value block, in which `slot` selects the series.
    block: u32,
    slot: u32,
    /// Index of the loaded timestamp block, in which `column` selects the timestamps.
    times: u32,
    column: u32,
    /// The run consists of the samples with indexes in `from..to`.
    from: u32,
    to: u32,
}

impl Piece {
    /// Returns the number of samples.
    pub(crate) fn len(self) -> usize {
        (self.to - self.from) as usize
    }
}

/// The value and timestamp blocks that pending [`SampleRun`]s refer to.
#[derive(Default)]
pub(crate) struct Blocks {
    values: Vec<Arc<Block>>,
    times: Vec<Arc<Times>>,
    /// This field and `time_blocks` map block numbers of the current generation to indexes in `values` and
    /// `times`.
    value_block: Option<(u32, u32)>,
    time_blocks: FastMap<u32, u32>,
    held_bytes: usize,
    scratch: Scratch,
}

impl Blocks {
    /// Resets the block lookup. Call this before finding runs in a different generation.
    pub(crate) fn turn_to_another_generation(&mut self) {
        self.value_block = None;
        self.time_blocks.clear();
    }

    /// Returns whether the caller should decode its pending runs and release the blocks.
    pub(crate) fn are_many(&self) -> bool {
        self.held_bytes > HELD_BYTES
    }

    /// Releases all blocks, which invalidates all runs.
    pub(crate) fn clear(&mut self) {
        *self = Self { scratch: std::mem::take(&mut self.scratch), ..Self::default() };
    }

    /// Releases all value blocks but the current one, and all timestamp blocks if there are more than
    /// `max_time_blocks`. This invalidates all runs.
    pub(crate) fn let_go(&mut self, most_times: usize) {
        if let Some((_, at)) = &mut self.value_block {
            self.values.drain(..*at as usize);
            *at = 0;
        }
        if self.times.len() > most_times {
            self.times.clear();
            self.time_blocks.clear();
        }
    }

    /// Finds the samples of a series in `[from_ms, until_ms]`. For a series with histograms, the run also
    /// includes the earlier samples, because counter reset hints depend on them. Pass series in ascending
    /// order, so that each block is loaded once.
    pub(crate) fn find(
        &mut self,
        disk: &GenerationReader<'_>,
        place: Place,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<Option<Piece>, Error> {
        let block = self.value_block(disk, place.block)?;
        let values = self.values(block)?;
        let slot = place.slot as usize;
        let from_ms = if values.has_histograms(slot)? { i64::MIN } else { from_ms };
        let number = values.times(slot)?;
        let per_block = disk.columns_per_block() as u32;
        let times = self.time_block(disk, number / per_block)?;
        let column = number % per_block;
        let t_ms = self.times(times, column)?;
        let from = t_ms.partition_point(|t| *t < from_ms) as u32;
        let to = t_ms.partition_point(|t| *t <= until_ms) as u32;
        Ok((from < to).then_some(Piece { block, slot: place.slot, times, column, from, to }))
    }

    /// Returns the parts of a run that are outside the deleted ranges.
    pub(crate) fn without(&self, piece: Piece, ranges: &Ranges) -> Result<SmallVec<[Piece; 4]>, Error> {
        let kept = ranges.kept(self.t_ms(piece)?);
        Ok(kept
            .map(|run| Piece {
                from: piece.from + run.start as u32,
                to: piece.from + run.end as u32,
                ..piece
            })
            .collect())
    }

    /// Returns the timestamps of a run in milliseconds, in ascending order.
    pub(crate) fn t_ms(&self, piece: Piece) -> Result<&[i64], Error> {
        let all = self.times(piece.times, piece.column)?;
        all.get(piece.from as usize..piece.to as usize).ok_or_else(lost)
    }

    /// Decodes the runs of one series into `merger`. The runs must be in WAL order.
    pub(crate) fn read(&mut self, pieces: &[Piece], all: &mut Pieces) -> Result<(), Error> {
        all.make_room(pieces.iter().map(|piece| piece.len()).sum());
        let mut scratch = std::mem::take(&mut self.scratch);
        for piece in pieces {
            let t_ms = self.times(piece.times, piece.column)?;
            let (from, to) = (piece.from as usize, piece.to as usize);
            let first_ms = t_ms.get(from).copied().ok_or_else(lost)?;
            let into = all.place(first_ms);
            self.values(piece.block)?.append(piece.slot as usize, t_ms, from..to, &mut scratch, into)?;
        }
        self.scratch = scratch;
        Ok(())
    }

    fn value_block(&mut self, disk: &GenerationReader<'_>, number: u32) -> Result<u32, Error> {
        match self.value_block {
            Some((known, at)) if known == number => Ok(at),
            _ => {
                let at = self.values.len() as u32;
                let block = disk.value_block(number)?;
                self.held_bytes += block.bytes();
                self.values.push(block);
                self.value_block = Some((number, at));
                Ok(at)
            }
        }
    }

    fn time_block(&mut self, disk: &GenerationReader<'_>, number: u32) -> Result<u32, Error> {
        match self.time_blocks.entry(number) {
            Entry::Occupied(known) => Ok(*known.get()),
            Entry::Vacant(new) => {
                let at = self.times.len() as u32;
                let columns = disk.time_block(number)?;
                self.held_bytes +=
                    columns.iter().map(|column| column.len() * size_of::<i64>()).sum::<usize>();
                self.times.push(columns);
                Ok(*new.insert(at))
            }
        }
    }

    fn values(&self, at: u32) -> Result<&Block, Error> {
        self.values.get(at as usize).map(|block| &**block).ok_or_else(lost)
    }

    fn times(&self, at: u32, column: u32) -> Result<&[i64], Error> {
        let column = self.times.get(at as usize).and_then(|columns| columns.get(column as usize));
        column.map(Vec::as_slice).ok_or_else(|| Error::corrupt("a series has no timestamps"))
    }
}

fn lost() -> Error {
    Error::corrupt("a block was lost while it was read")
}
