//! Reads a directory of Prometheus TSDB blocks in time slices.
//!
//! A block stores its data series by series, so each slice takes one pass over the series in the index and
//! reads only the chunks that overlap the slice. Prometheus cuts chunks at multiples of two hours, and slices
//! are aligned to their length, so a chunk is normally decoded once.

mod block;
mod external_labels;
mod file;
mod index;
mod meta;
mod selection;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use self::block::BlockReader;
use self::meta::BlockMeta;
use crate::batcher::{RequestBatcher, SourcePosition};
use crate::error::Error;
use crate::filter::SeriesFilter;

/// The blocks of a data directory, a snapshot or a copy of a Thanos bucket, or a single block.
#[derive(Debug)]
pub struct TsdbSource {
    /// Sorted by start time and ID. [`SourcePosition::block`] is an index into this list.
    blocks: Vec<BlockMeta>,
    warnings: Vec<String>,
}

/// The part of a block that remains to be imported.
struct BlockPlan<'a> {
    index: usize,
    meta: &'a BlockMeta,
    /// Slice number `n` starts at `n` times the slice length.
    slices: RangeInclusive<i64>,
    samples_per_slice: f64,
    reader: Option<BlockReader>,
}

impl TsdbSource {
    /// Reads the metadata of the blocks in `dir`, and keeps the blocks that may have series for `filter`.
    ///
    /// # Errors
    /// If `dir` has no such blocks, a block's `meta.json` is unreadable, or `filter` replaces an external label
    /// that differs between blocks.
    pub fn open(dir: &Path, filter: &SeriesFilter) -> Result<Self, Error> {
        let mut warnings = Vec::new();
        let mut blocks = selection::select_blocks(dir, filter, &mut warnings)?;
        blocks.sort_by(|a, b| (a.min_time, &a.ulid).cmp(&(b.min_time, &b.ulid)));

        if dir.join("wal").is_dir() {
            warnings.push(
                "the head and the WAL, which hold up to three hours of the newest samples, are not imported; to \
                 include them, run Prometheus with --web.enable-admin-api, send POST /api/v1/admin/tsdb/snapshot \
                 and import the new directory in snapshots/"
                    .into(),
            );
        }
        if blocks.is_empty() {
            let details: String = warnings.iter().flat_map(|warning| ["; ", warning.as_str()]).collect();
            return Err(Error::Unsupported(format!(
                "{} has no TSDB blocks to import{details}",
                dir.display()
            )));
        }
        Ok(Self { blocks, warnings })
    }

    /// Returns descriptions of the data that will be skipped or merged.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the IDs of the blocks. A position is valid only for the same IDs.
    #[must_use]
    pub fn block_ids(&self) -> Vec<&str> {
        self.blocks.iter().map(|block| block.ulid.as_str()).collect()
    }

    /// Returns the start of the oldest block, in milliseconds.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        self.blocks.first().map_or(0, |block| block.min_time)
    }

    /// Returns the highest number of series in one block, summed over the sets of external labels.
    #[must_use]
    pub fn max_block_series(&self) -> u64 {
        let mut maxima = BTreeMap::new();
        for block in &self.blocks {
            let maximum = maxima.entry(&block.external_labels).or_insert(0);
            *maximum = block.stats.num_series.max(*maximum);
        }
        maxima.into_values().fold(0, u64::saturating_add)
    }

    /// Reads the samples in `range`, starting at the batcher's position, in slices of `slice_len_ms`. First
    /// calls `warn` for the blocks that have no selected series.
    ///
    /// # Errors
    /// If a block is unreadable or corrupt, or has an unsupported format.
    pub fn read(
        &self,
        range: &RangeInclusive<i64>,
        slice_len_ms: i64,
        batcher: &mut RequestBatcher,
        warn: fn(&str),
    ) -> Result<(), Error> {
        let slice_len_ms = slice_len_ms.max(1);
        let resume = batcher.position();
        let mut plans = self.plan(range, slice_len_ms);
        remove_unmatched(&mut plans, batcher.filter())?.iter().for_each(|warning| warn(warning));

        let total: f64 = plans.iter().map(|plan| plan.samples_per_slice * slice_count(&plan.slices)).sum();
        let (mut done, mut slice) = (0.0, i64::MIN);
        while let Some(next) = plans.iter().map(|plan| slice.max(*plan.slices.start())).min() {
            slice = next;
            let slice_ms = slice.saturating_mul(slice_len_ms);
            for plan in plans.iter_mut().filter(|plan| plan.slices.contains(&slice)) {
                let (block, before, samples) = (plan.index, done, plan.samples_per_slice);
                done += samples;
                if (slice_ms, block) < (resume.slice_ms, resume.block) {
                    continue;
                }
                let is_resumed = (slice_ms, block) == (resume.slice_ms, resume.block);
                let first_series = if is_resumed { resume.offset } else { 0 };
                // The outer slices are open-ended, because old blocks can have samples at their end time.
                let start_ms = if slice == *plan.slices.start() { *range.start() } else { slice_ms };
                let end_ms = if slice == *plan.slices.end() {
                    *range.end()
                } else {
                    slice_ms.saturating_add(slice_len_ms - 1)
                };
                let position = |offset: usize, count: usize| {
                    let fraction = (before + samples * offset as f64 / count as f64) / total;
                    SourcePosition { slice_ms, block, offset, fraction }
                };
                plan.read_slice(&(start_ms..=end_ms), first_series, batcher, position)
                    .map_err(|error| error.at(format_args!("block {}", plan.meta.dir.display())))?;
            }
            batcher.flush()?;
            plans.retain(|plan| *plan.slices.end() > slice);
            slice = slice.saturating_add(1);
        }
        Ok(())
    }

    fn plan(&self, range: &RangeInclusive<i64>, slice_len_ms: i64) -> Vec<BlockPlan<'_>> {
        let slices = |start_ms: i64, end_ms: i64| {
            start_ms.div_euclid(slice_len_ms)..=end_ms.max(start_ms).div_euclid(slice_len_ms)
        };
        let mut plans = Vec::new();
        for (index, meta) in self.blocks.iter().enumerate() {
            if meta.max_time < *range.start() || meta.min_time > *range.end() {
                continue;
            }
            let last_ms = meta.max_time.saturating_sub(1);
            let samples = meta.stats.num_samples.max(1) as f64;
            plans.push(BlockPlan {
                index,
                meta,
                slices: slices(meta.min_time.max(*range.start()), last_ms.min(*range.end())),
                samples_per_slice: samples / slice_count(&slices(meta.min_time, last_ms)),
                reader: None,
            });
        }
        plans
    }
}

impl BlockPlan<'_> {
    /// `position` converts the completed and the total number of series to a position.
    fn read_slice(
        &mut self,
        range: &RangeInclusive<i64>,
        first_series: usize,
        batcher: &mut RequestBatcher,
        position: impl Fn(usize, usize) -> SourcePosition,
    ) -> Result<(), Error> {
        let reader = match self.reader.take() {
            Some(reader) => reader,
            None => BlockReader::open(&self.meta.dir)?,
        };
        let reader = self.reader.insert(reader);
        batcher.set_time_range(range.clone());
        let count = reader.series_count();
        for series in first_series..count {
            reader.read_series(series, range, self.meta, batcher)?;
            batcher.advance(position(series + 1, count))?;
        }
        Ok(())
    }
}

/// Removes the plans of blocks in which `filter` selects no series, and returns the warnings about them.
fn remove_unmatched(plans: &mut Vec<BlockPlan<'_>>, filter: &SeriesFilter) -> Result<Vec<String>, Error> {
    if filter.selectors.is_empty() {
        return Ok(Vec::new());
    }

    let mut unmatched = Vec::new();
    for plan in std::mem::take(plans) {
        let meta = plan.meta;
        let has_match = BlockReader::open(&meta.dir).and_then(|mut reader| reader.has_match(meta, filter));
        if has_match.map_err(|error| error.at(format_args!("block {}", meta.dir.display())))? {
            plans.push(plan)
        } else {
            unmatched.push(meta)
        }
    }
    Ok(selection::describe_unmatched(&unmatched, filter))
}

fn slice_count(slices: &RangeInclusive<i64>) -> f64 {
    slices.end().abs_diff(*slices.start()) as f64 + 1.0
}
