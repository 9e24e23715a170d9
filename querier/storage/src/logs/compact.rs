//! Compacts the log records of several generations. The small blocks of each window are merged. Other blocks
//! are copied unless they may contain deleted records.

use std::sync::Arc;

use tricord_model::Tenant;

use super::cache::LogBlockHeaders;
use super::deletes::applicable_tombstones;
use super::merge::{BlockMerger, is_small_block};
use super::{LogDeleteFilter, retention};
use crate::Error;
use crate::columns::frame_builder::Compression;
use crate::generation::{CompactionInput, CompactionWriter, GenerationReader};
use crate::keys::{self, BLOCKS_PER_WINDOW, KeySection};
use crate::log_block::{LogBlock, LogBlockVersion};
use crate::signal::Signal;
use crate::tombstone::Tombstone;

/// The blocks that one generation has for a window.
struct SourceBlocks<'a> {
    reader: &'a GenerationReader<'a>,
    headers: LogBlockHeaders,
    deletes: LogDeleteFilter,
}

impl CompactionWriter<'_, '_> {
    /// Writes a tenant's log blocks in generation order, and returns the number of records. Each source
    /// window has its own range of block numbers. `expired` has the tombstones of the due retention rules.
    pub(crate) fn compact_logs(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        expired: &[Arc<Tombstone>],
        version: LogBlockVersion,
    ) -> Result<u64, Error> {
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        let window_ms = self.config.window_ms;

        let mut deletes: Vec<Arc<Tombstone>> =
            input.tombstones.iter().filter(|tombstone| tombstone.tenant == *tenant).cloned().collect();
        deletes.extend(expired.iter().cloned());

        let mut sources = Vec::new();
        for source in input.sources.iter().filter(|(_, entry)| entry.records[Signal::Logs] > 0) {
            let reader = input.reader(*source, tenant);
            let deletes = reader.pending_tombstones(&deletes)?;
            sources.push((*source, reader, deletes));
        }

        let mut records = 0;
        let source_windows = self.range.source_windows(sources.iter().map(|source| source.0));
        for window_sources in source_windows.chunk_by(|a, b| a.0 == b.0) {
            let mut inputs = Vec::new();
            for &(_, source_index, window_index) in window_sources {
                let ((first_ms, entry), reader, deletes) = &sources[source_index];
                let start_ms = first_ms.saturating_add(window_ms.saturating_mul(i64::from(window_index)));
                let end_ms = start_ms.saturating_add(window_ms);
                let tombstones =
                    applicable_tombstones(deletes, entry.deletes_applied_through, start_ms, end_ms);
                let headers = reader.log_headers(entry.is_compacted.then_some(window_index))?;
                inputs.push(SourceBlocks { reader, headers, deletes: LogDeleteFilter::new(&tombstones)? });
            }

            let first_number = window_sources[0].0 as u32 * BLOCKS_PER_WINDOW;
            let mut numbers = first_number..first_number + BLOCKS_PER_WINDOW;
            let merger = BlockMerger::new(version, Compression::Zstd, self.config.work_buffer_bytes());
            merge_window(inputs, merger, |block| {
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

/// Merges the blocks of one window, and passes the resulting blocks to `write`.
fn merge_window(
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
