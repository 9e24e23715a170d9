//! Flushes the log records of memtables. Large blocks are written as they are, and the rest is merged.

use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::logs::{LogRows, LogsChunk};

use super::entry::ns_to_ms;
use super::merge::BlockMerger;
use super::segment::BufferedChunk;
use super::table::LogTable;
use crate::Error;
use crate::event_columns::frame_builder::Compression;
use crate::generation::{FlushJob, FlushWriter};
use crate::keys::{self, KeySection};
use crate::log_block::EncodedLogBlock;
use crate::segments::SegmentContents;

/// Writes the job's log records that belong to the writer's retention class, and returns their number. `tables`
/// must be sorted by window.
pub(crate) fn flush(
    job: &FlushJob,
    tables: &[&LogTable],
    writer: &mut FlushWriter<'_>,
) -> Result<u64, Error> {
    let mut count = 0;
    for (tenant_id, tenant) in &job.tenants {
        if job.classes.get(tenant) != Some(&writer.generation.class) {
            continue;
        }

        let mut merger = BlockMerger::new(Compression::Zstd, writer.max_decoded_bytes);
        let mut chunks = ChunkCache::new(if writer.windows > 1 { writer.max_decoded_bytes } else { 0 });
        for list in tables.iter().filter_map(|table| table.tenants.get(tenant_id)) {
            let SegmentContents { segments, buffer } = list.contents();
            segments.iter().try_for_each(|segment| segment.add_to(&mut merger))?;
            buffer.iter().try_for_each(|chunk| chunks.add_to(&mut merger, chunk))?;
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

/// Keeps a decompressed chunk for the later windows of a flush, whose buffers share it.
struct ChunkCache {
    /// Keyed by the address of the chunk, which each entry keeps alive.
    chunks: HashMap<*const LogsChunk, (Arc<LogsChunk>, LogRows)>,
    free_bytes: u64,
}

impl ChunkCache {
    fn new(max_bytes: u64) -> Self {
        Self { chunks: HashMap::default(), free_bytes: max_bytes }
    }

    fn add_to(&mut self, merger: &mut BlockMerger, chunk: &BufferedChunk) -> Result<(), Error> {
        let streams = chunk.records.streams();
        let bytes: u64 = streams.iter().map(|stream| stream.bytes).sum();
        let key = Arc::as_ptr(&chunk.records);

        let cached = self.chunks.remove(&key);
        self.free_bytes += if cached.is_some() { bytes } else { 0 };
        let rows = cached.map_or_else(|| chunk.records.decompress(), |(_, rows)| Ok(rows))?;
        merger.add_chunk(chunk, &rows)?;

        let has_later_records = streams.iter().any(|stream| ns_to_ms(stream.max_ns) >= chunk.window_ms.end);
        if has_later_records && bytes < self.free_bytes {
            self.free_bytes -= bytes;
            self.chunks.insert(key, (Arc::clone(&chunk.records), rows));
        }
        Ok(())
    }
}
