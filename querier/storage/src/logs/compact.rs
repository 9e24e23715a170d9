//! Compacts the log records of several generations. Blocks are copied unchanged unless they may contain
//! deleted records.

use std::sync::Arc;

use tricord_model::Tenant;

use super::deletes::applicable_tombstones;
use super::{LogDeleteFilter, retention};
use crate::Error;
use crate::catalog::CatalogBuilder;
use crate::log_block::{
    BlockHeader, EncodedLogBlock, LogBlockVersion, LogBlockWriter, RowTimes, for_each_row,
};
use crate::metrics::deletes::Tombstone;
use crate::signal::Signal;
use crate::window::compact::{CompactionWriter, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, BLOCKS_PER_WINDOW, KeySection};

impl CompactionWriter<'_, '_> {
    /// Writes a tenant's log blocks in generation order, and returns the number of records. Each source
    /// window has its own range of block numbers.
    pub(super) fn compact_logs(&mut self, shard: &ShardSources, tenant: &Tenant) -> Result<u64, Error> {
        let prefix = keys::tenant(self.generation, shard.handle.id, tenant);
        let core = self.core;
        let window_ms = core.config.window_ms;
        let version = core.log_block_version();

        let mut deletes: Vec<Arc<Tombstone>> =
            shard.tombstones.iter().filter(|tombstone| tombstone.tenant == *tenant).cloned().collect();
        let expired = retention::expired_rule_tombstones(
            core,
            shard,
            tenant,
            self.plan.end_ms(window_ms),
            self.plan.now_ms,
        )?;
        deletes.extend(expired.iter().cloned());

        let mut block_counts = vec![0u32; usize::from(self.plan.windows)];
        let mut records = 0;
        let mut sources = Vec::new();
        for source in shard.sources.iter().filter(|(_, entry)| entry.records[Signal::Logs] > 0) {
            let reader = GenerationReader::new(
                core.read_context(),
                &self.cache,
                *source,
                shard.handle.id,
                tenant,
                &self.bytes_read,
            );
            let deletes = reader.pending_tombstones(&deletes)?;
            sources.push((*source, reader, deletes));
        }

        for (window, source_index, window_index) in
            self.plan.source_windows(sources.iter().map(|source| source.0), window_ms)
        {
            let (source, reader, deletes) = &sources[source_index];
            let start_ms = source.0.saturating_add(window_ms.saturating_mul(i64::from(window_index)));
            let tombstones = applicable_tombstones(
                deletes,
                source.1.deletes_applied_through,
                start_ms,
                start_ms.saturating_add(window_ms),
            );
            let mut deletes = LogDeleteFilter::new(&tombstones)?;

            let Some(block_count) = block_counts.get_mut(window) else { continue };
            for (number, header) in reader.log_headers(source.1.is_compacted.then_some(window_index))? {
                let Some((block, rows)) = surviving_block(reader, number, &header, &mut deletes, version)?
                else {
                    continue;
                };
                if *block_count >= BLOCKS_PER_WINDOW {
                    return Err(Error::Invalid("window has too many log blocks to be compacted".to_owned()));
                }

                reader.attribute_corruption(add_to_catalog(&block, &mut self.catalog))?;
                let number = window as u32 * BLOCKS_PER_WINDOW + *block_count;
                self.index.put_block(&prefix, KeySection::LogHeaders, number, block.header)?;
                self.index.put_block(&prefix, KeySection::LogFilters, number, block.filter)?;
                if !block.minute_counts.is_empty() {
                    self.data.put_block(&prefix, KeySection::LogMinutes, number, block.minute_counts)?;
                }
                self.data.put_block(&prefix, KeySection::LogHeads, number, block.row_times)?;
                self.data.put_block(&prefix, KeySection::LogTexts, number, block.texts)?;

                CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)?;
                (*block_count, records) = (*block_count + 1, records + rows);
            }
        }

        if records > 0 && !expired.is_empty() {
            self.index.put(keys::section(&prefix, KeySection::LogRules), retention::encode(&expired));
        }
        Ok(records)
    }
}

fn add_to_catalog(block: &EncodedLogBlock, catalog: &mut CatalogBuilder) -> Result<(), Error> {
    let header = BlockHeader::read(&block.header)?;
    catalog.add_log_block(&header, &RowTimes::read(&header, &block.row_times)?);
    Ok(())
}

/// Returns a block without its deleted records, and its record count. Returns `None` if all records are
/// deleted.
fn surviving_block(
    reader: &GenerationReader<'_>,
    number: u32,
    header: &BlockHeader,
    deletes: &mut LogDeleteFilter,
    version: LogBlockVersion,
) -> Result<Option<(EncodedLogBlock, u64)>, Error> {
    let get = |family, section| Ok::<_, Error>(reader.required_block(family, section, number)?.to_vec());
    let mut streams = header.streams.iter();
    if !streams.any(|stream| deletes.may_delete(&stream.labels, stream.min_ns, stream.max_ns)) {
        let block = EncodedLogBlock {
            header: get(keys::INDEX, KeySection::LogHeaders)?,
            filter: get(keys::INDEX, KeySection::LogFilters)?,
            minute_counts: reader.raw_log_minute_counts(number)?,
            row_times: get(keys::DATA, KeySection::LogHeads)?,
            texts: get(keys::DATA, KeySection::LogTexts)?,
        };
        return Ok(Some((block, header.row_count() as u64)));
    }

    let row_times = reader.log_row_times(header, number)?;
    let texts = get(keys::DATA, KeySection::LogTexts)?;
    let mut block = LogBlockWriter::with_version(version);
    let mut rows = 0;
    let mut last_stream = None;

    reader.attribute_corruption(for_each_row(header, &row_times, &texts, &mut |stream, row| {
        let labels = &header.streams[stream].labels;
        if last_stream.replace(stream) != Some(stream) {
            deletes.set_stream(labels);
        }
        if !deletes.is_deleted(row) {
            block.push(labels, row);
            rows += 1;
        }
        Ok(())
    }))?;

    if block.is_empty() { Ok(None) } else { Ok(Some((block.finish()?, rows))) }
}
