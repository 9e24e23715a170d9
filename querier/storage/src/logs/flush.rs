//! Flushes the log records of memtables. Large blocks are written as they are, and the rest is merged.

use super::merge::BlockMerger;
use super::table::LogTable;
use crate::Error;
use crate::columns::frame_builder::Compression;
use crate::generation::{FlushJob, FlushWriter};
use crate::keys::{self, KeySection};
use crate::log_block::{EncodedLogBlock, LogBlockVersion};
use crate::segments::SegmentContents;

/// Writes the job's log records that belong to the writer's retention class, and returns their number.
pub(crate) fn flush(
    job: &FlushJob,
    tables: &[&LogTable],
    version: LogBlockVersion,
    writer: &mut FlushWriter<'_>,
) -> Result<u64, Error> {
    let mut count = 0;
    for (tenant_id, tenant) in &job.tenants {
        if job.classes.get(tenant) != Some(&writer.generation.class) {
            continue;
        }

        let mut merger = BlockMerger::new(version, Compression::Zstd, writer.max_decoded_bytes);
        for list in tables.iter().filter_map(|table| table.tenants.get(tenant_id)) {
            let SegmentContents { segments, buffer } = list.contents();
            segments.iter().try_for_each(|segment| segment.add_to(&mut merger, version))?;
            buffer.iter().try_for_each(|chunk| merger.add_chunk(&chunk.records, &chunk.window_ms))?;
        }

        let prefix = keys::tenant(writer.generation, job.shard, tenant);
        for (block, number) in merger.finish()?.into_iter().zip(0..) {
            count += block.header.row_count() as u64;
            put_block(&prefix, number, block.encoded.clone(), writer);
        }
    }
    Ok(count)
}

fn put_block(prefix: &[u8], number: u32, block: EncodedLogBlock, writer: &mut FlushWriter<'_>) {
    writer.put_index(keys::block(prefix, KeySection::LogHeaders, number), block.header);
    writer.put_index(keys::block(prefix, KeySection::LogFilters, number), block.filter);
    if !block.minute_counts.is_empty() {
        writer.put_data(keys::block(prefix, KeySection::LogMinutes, number), block.minute_counts);
    }
    writer.put_data(keys::block(prefix, KeySection::LogHeads, number), block.row_times);
    writer.put_data(keys::block(prefix, KeySection::LogTexts, number), block.texts);
}
