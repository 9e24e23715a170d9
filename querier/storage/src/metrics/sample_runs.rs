//! Locates and decodes the samples of series on disk.
//!
//! A query first goes through the blocks in order and locates the sample runs of all series. It then decodes
//! each series in one step, into a buffer of exactly the right size. If the loaded blocks exceed a memory
//! limit, the runs found so far are decoded before more blocks are loaded.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use smallvec::SmallVec;

use super::cache::{TimestampColumns, ValueLocation};
use super::merge::SampleMerger;
use super::values::{DecodeBuffers, ValueBlock};
use crate::Error;
use crate::fast_map::FastMap;
use crate::generation::GenerationReader;
use crate::tombstone::DeletedRanges;

/// When the loaded blocks exceed this size, pending runs are decoded. Tests use a small limit so that they
/// reach it too.
const MAX_LOADED_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };

/// Consecutive samples of one series that are not decoded yet. Refers to blocks in [`LoadedBlocks`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleRun {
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

impl SampleRun {
    /// Returns the number of samples.
    pub(crate) fn len(self) -> usize {
        (self.to - self.from) as usize
    }
}

/// The value and timestamp blocks that pending [`SampleRun`]s refer to.
#[derive(Default)]
pub(crate) struct LoadedBlocks {
    values: Vec<Arc<ValueBlock>>,
    times: Vec<Arc<TimestampColumns>>,
    /// This field and `time_blocks` map block numbers of the current generation to indexes in `values` and
    /// `times`.
    current_value_block: Option<(u32, u32)>,
    time_blocks: FastMap<u32, u32>,
    loaded_bytes: usize,
    scratch: DecodeBuffers,
    /// Whether [`LoadedBlocks::find_run`] was called for a downsampled series, even if it found no run.
    pub(crate) has_downsampled: bool,
}

impl LoadedBlocks {
    /// Resets the block lookup. Call this before finding runs in a different generation.
    pub(crate) fn start_generation(&mut self) {
        self.current_value_block = None;
        self.time_blocks.clear();
    }

    /// Returns whether the caller should decode its pending runs and release the blocks.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.loaded_bytes > MAX_LOADED_BYTES
    }

    /// Releases all blocks, which invalidates all runs.
    pub(crate) fn clear(&mut self) {
        let scratch = std::mem::take(&mut self.scratch);
        let has_downsampled = self.has_downsampled;
        *self = Self { scratch, has_downsampled, ..Self::default() };
    }

    /// Releases all value blocks but the current one, and all timestamp blocks if there are more than
    /// `max_time_blocks`. This invalidates all runs.
    pub(crate) fn release_blocks(&mut self, max_time_blocks: usize) {
        if let Some((_, index)) = &mut self.current_value_block {
            self.values.drain(..*index as usize);
            *index = 0;
        }
        if self.times.len() > max_time_blocks {
            self.times.clear();
            self.time_blocks.clear();
        }
    }

    /// Finds the samples of a series in `[from_ms, until_ms]`. For a series with histograms, the run also
    /// includes the earlier samples, because counter reset hints depend on them. Pass series in ascending
    /// order, so that each block is loaded once.
    pub(crate) fn find_run(
        &mut self,
        reader: &GenerationReader<'_>,
        location: ValueLocation,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<Option<SampleRun>, Error> {
        let block = self.load_value_block(reader, location.block)?;
        let values = self.values(block)?;
        let slot = location.slot as usize;
        let from_ms = if values.has_histograms(slot)? { i64::MIN } else { from_ms };
        let number = values.times_number(slot)?;
        let is_downsampled = values.is_downsampled(slot)?;
        self.has_downsampled |= is_downsampled;

        let per_block = reader.columns_per_block() as u32;
        let times = self.load_time_block(reader, number / per_block)?;
        let column = number % per_block;
        let t_ms = self.times(times, column)?;

        let from = t_ms.partition_point(|t| *t < from_ms) as u32;
        let to = t_ms.partition_point(|t| *t <= until_ms) as u32;
        Ok((from < to).then_some(SampleRun { block, slot: location.slot, times, column, from, to }))
    }

    /// Returns the timestamps of a series in `[from_ms, until_ms]`, without decoding its values.
    pub(crate) fn find_timestamps(
        &mut self,
        reader: &GenerationReader<'_>,
        location: ValueLocation,
        from_ms: i64,
        until_ms: i64,
    ) -> Result<&[i64], Error> {
        let Some(run) = self.find_run(reader, location, from_ms, until_ms)? else { return Ok(&[]) };
        let times = self.timestamps(run)?;
        Ok(&times[times.partition_point(|t_ms| *t_ms < from_ms)..])
    }

    /// Returns the parts of a run that are outside the deleted ranges.
    pub(crate) fn without_ranges(
        &self,
        run: SampleRun,
        ranges: &DeletedRanges,
    ) -> Result<SmallVec<[SampleRun; 4]>, Error> {
        let surviving = ranges.surviving_runs(self.timestamps(run)?);
        Ok(surviving
            .map(|range| SampleRun {
                from: run.from + range.start as u32,
                to: run.from + range.end as u32,
                ..run
            })
            .collect())
    }

    /// Returns the timestamps of a run in milliseconds, in ascending order.
    pub(crate) fn timestamps(&self, run: SampleRun) -> Result<&[i64], Error> {
        let column = self.times(run.times, run.column)?;
        column.get(run.from as usize..run.to as usize).ok_or_else(missing_block_error)
    }

    /// Returns whether a run's series has native histograms in its generation.
    pub(crate) fn has_histograms(&self, run: SampleRun) -> Result<bool, Error> {
        self.values(run.block)?.has_histograms(run.slot as usize)
    }

    /// Returns the number of a run's timestamp column in its generation.
    pub(crate) fn times_number(&self, run: SampleRun) -> Result<u32, Error> {
        self.values(run.block)?.times_number(run.slot as usize)
    }

    /// Decodes the runs of one series into `merger`. The runs must be in WAL order.
    pub(crate) fn read(&mut self, runs: &[SampleRun], merger: &mut SampleMerger) -> Result<(), Error> {
        merger.reserve(runs.iter().map(|run| run.len()).sum());
        let mut scratch = std::mem::take(&mut self.scratch);
        for run in runs {
            let t_ms = self.times(run.times, run.column)?;
            let from = run.from as usize;
            let to = run.to as usize;
            let first_ms = t_ms.get(from).copied().ok_or_else(missing_block_error)?;
            let buffer = merger.buffer_for(first_ms);
            self.values(run.block)?.append(run.slot as usize, t_ms, from..to, &mut scratch, buffer)?;
        }
        self.scratch = scratch;
        Ok(())
    }

    fn load_value_block(&mut self, reader: &GenerationReader<'_>, number: u32) -> Result<u32, Error> {
        match self.current_value_block {
            Some((loaded, index)) if loaded == number => Ok(index),
            _ => {
                let index = self.values.len() as u32;
                let block = reader.value_block(number)?;
                self.loaded_bytes += block.bytes();
                self.values.push(block);
                self.current_value_block = Some((number, index));
                Ok(index)
            }
        }
    }

    fn load_time_block(&mut self, reader: &GenerationReader<'_>, number: u32) -> Result<u32, Error> {
        match self.time_blocks.entry(number) {
            Entry::Occupied(loaded) => Ok(*loaded.get()),
            Entry::Vacant(vacant) => {
                let index = self.times.len() as u32;
                let columns = reader.time_block(number)?;
                self.loaded_bytes +=
                    columns.iter().map(|column| column.len() * size_of::<i64>()).sum::<usize>();
                self.times.push(columns);
                Ok(*vacant.insert(index))
            }
        }
    }

    fn values(&self, index: u32) -> Result<&ValueBlock, Error> {
        self.values.get(index as usize).map(|block| &**block).ok_or_else(missing_block_error)
    }

    fn times(&self, index: u32, column: u32) -> Result<&[i64], Error> {
        let column = self.times.get(index as usize).and_then(|columns| columns.get(column as usize));
        column.map(Vec::as_slice).ok_or_else(|| Error::corrupt("timestamp column of a series is missing"))
    }
}

fn missing_block_error() -> Error {
    Error::corrupt("sample run refers to a block that is not loaded")
}
