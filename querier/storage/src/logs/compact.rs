//! Compacts the log records of several generations. The small blocks of each window are merged, or those of all
//! windows if the records are sparse. Other blocks are copied unless they may contain deleted records.

use std::ops::Range;
use std::sync::Arc;

use tricord_model::Tenant;

use super::cache::LogBlockHeaders;
use super::deletes::applicable_tombstones;
use super::disk::{is_numbered_by_window, is_sparse};
use super::merge::{BlockMerger, is_small_block};
use super::{LogDeleteFilter, ns_to_ms, retention};
use crate::Error;
use crate::event_columns::frame_builder::Compression;
use crate::generation::{CompactionInput, CompactionWriter, GenerationReader};
use crate::keys::{self, BLOCKS_PER_WINDOW, KeySection};
use crate::log_block::LogBlock;
use crate::manifest::ManifestEntry;
use crate::signal::Signal;
use crate::tombstone::Tombstone;

/// A tenant's part of a generation with log records.
struct SourceGeneration<'a> {
    start_ms: i64,
    entry: ManifestEntry,
    reader: GenerationReader<'a>,
    tombstones: Vec<Arc<Tombstone>>,
}

impl SourceGeneration<'_> {
    /// Returns the blocks that overlap a time range, which is either one window or covers the generation.
    fn blocks_in(&self, range_ms: &Range<i64>, window_ms: i64) -> Result<Option<SourceBlocks<'_>>, Error> {
        let Self { start_ms, entry, reader, tombstones } = self;
        let end_ms = start_ms.saturating_add(window_ms.saturating_mul(i64::from(entry.window_count)));
        let from_ms = range_ms.start.max(*start_ms);
        let until_ms = range_ms.end.min(end_ms);
        if from_ms >= until_ms {
            return Ok(None);
        }

        let selects_window = is_numbered_by_window(entry) && until_ms - from_ms <= window_ms;
        let window_index = selects_window.then_some(((from_ms - start_ms) / window_ms) as u16);
        let overlaps = |(min_ns, max_ns)| ns_to_ms(min_ns) < until_ms && ns_to_ms(max_ns) >= from_ms;

        let mut headers = reader.log_headers(window_index)?;
        headers.retain(|(_, header)| header.time_range().is_some_and(overlaps));

        let tombstones = applicable_tombstones(tombstones, entry.deletes_applied_through, from_ms, until_ms);
        Ok(Some(SourceBlocks { reader, headers, deletes: LogDeleteFilter::new(&tombstones)? }))
    }
}

/// The blocks that one generation has for a time range.
struct SourceBlocks<'a> {
    reader: &'a GenerationReader<'a>,
    headers: LogBlockHeaders,
    deletes: LogDeleteFilter,
}

impl CompactionWriter<'_, '_> {
    /// Writes a tenant's log blocks in generation order, and returns the number of records. Unless blocks
    /// span the windows, each window has its own range of block numbers. `expired` has the tombstones of the due
    /// retention rules.
    pub(crate) fn compact_logs(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        expired: &[Arc<Tombstone>],
    ) -> Result<u64, Error> {
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        let window_ms = self.config.window_ms;

        let mut deletes: Vec<Arc<Tombstone>> =
            input.tombstones.iter().filter(|tombstone| tombstone.tenant == *tenant).cloned().collect();
        deletes.extend(expired.iter().cloned());

        let mut sources = Vec::new();
        for source in input.sources.iter().filter(|(_, entry)| entry.records[Signal::Logs] > 0) {
            let reader = input.reader(*source, tenant);
            let tombstones = reader.pending_tombstones(&deletes)?;
            sources.push(SourceGeneration { start_ms: source.0, entry: source.1, reader, tombstones });
        }
        if sources.is_empty() {
            return Ok(0);
        }

        // The output has at most as many records as its sources, so readers also consider it sparse.
        let source_records = sources.iter().map(|source| source.entry.records[Signal::Logs]).sum();
        let spans_windows = is_sparse(source_records, self.range.windows);
        let windows_per_block = if spans_windows { self.range.windows } else { 1 };

        let mut records = 0;
        for window_index in (0..self.range.windows).step_by(usize::from(windows_per_block)) {
            let start_ms =
                self.range.start_ms.saturating_add(window_ms.saturating_mul(i64::from(window_index)));
            let range_ms =
                start_ms..start_ms.saturating_add(window_ms.saturating_mul(i64::from(windows_per_block)));

            let mut inputs = Vec::new();
            for source in &sources {
                inputs.extend(source.blocks_in(&range_ms, window_ms)?);
            }

            let first_number = u32::from(window_index) * BLOCKS_PER_WINDOW;
            let mut numbers = first_number..first_number + BLOCKS_PER_WINDOW;
            let merger = BlockMerger::new(Compression::Zstd, self.config.work_buffer_bytes());
            merge_blocks(inputs, merger.with_range(range_ms), |block| {
                let number = numbers.next().ok_or_else(too_many_blocks)?;
                self.catalog.add_log_block(&block.header, &block.row_times()?);
                records += block.header.row_count() as u64;

                let block = block.encoded.clone();
                self.index.put_block(&prefix, KeySection::LogHeaders, number, block.header)?;
                self.index.put_block(&prefix, KeySection::LogFilters, number, block.filter)?;
                if !block.minute_counts.is_empty() {
                    self.data.put_block(&prefix, KeySection::LogMinutes, number, block.minute_counts)?;
                }
                self.data.put_block(&prefix, KeySection::LogHeads, number, block.row_times)?;
                self.data.put_block(&prefix, KeySection::LogTexts, number, block.texts)?;
                CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)
            })?;
        }

        if records > 0 && !expired.is_empty() {
            self.index.put(keys::section(&prefix, KeySection::LogRules), retention::encode(expired));
        }
        Ok(records)
    }
}

fn too_many_blocks() -> Error {
    Error::Invalid("window has too many log blocks to be compacted".to_owned())
}

/// Merges the blocks of one time range, and passes the resulting blocks to `write`.
fn merge_blocks(
    inputs: Vec<SourceBlocks<'_>>,
    mut merger: BlockMerger,
    mut write: impl FnMut(&LogBlock) -> Result<(), Error>,
) -> Result<(), Error> {
    let headers = inputs.iter().flat_map(|input| &input.headers);
    let small_count = headers.filter(|(_, header)| is_small_block(header)).count();

    for SourceBlocks { reader, headers, mut deletes } in inputs {
        for (number, header) in headers {
            let block = Arc::new(reader.log_block(number)?);
            let should_reuse = small_count < 2 || !is_small_block(&header);
            reader.attribute_corruption(merger.add_block(&block, should_reuse, &mut deletes))?;
            reader.attribute_corruption(merger.take_blocks().iter().try_for_each(|block| write(block)))?;
        }
    }

    merger.finish()?.iter().try_for_each(|block| write(block))
}
