//! Flushes log records from memtables to blocks, sorted by stream and timestamp.
//!
//! A window with a lot of text is first split into time slices, with about as many slices as there are blocks
//! per slice. A query for the newest lines of all streams, or for all lines of one stream, then reads only
//! about the square root of the number of blocks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tricord_model::logs::{LogRows, LogsChunk};
use tricord_model::{Labels, Tenant};

use super::entry::ns_to_ms;
use super::table::uncompressed_size;
use crate::Error;
use crate::log_block::{EncodedLogBlock, LogBlockVersion, LogBlockWriter, MAX_BLOCK_BYTES};
use crate::window::flush::{FlushJob, FlushWriter};
use crate::window::keys::{self, KeySection};

/// Writes the job's log records that belong to the writer's retention class, and returns their number.
pub(super) fn flush(job: &FlushJob, writer: &mut FlushWriter) -> Result<u64, Error> {
    let start_ms = writer.generation.window_ms;
    let window = start_ms..start_ms.saturating_add(job.window_len_ms);
    let mut count = 0;
    for (tenant, chunks) in chunks_by_tenant(writer.generation.class, job) {
        let prefix = keys::tenant(writer.generation, job.shard, &tenant);
        let mut rest = chunks.as_slice();
        let mut next_block = 0;
        while !rest.is_empty() {
            let (group, later) = rest.split_at(group_len(rest, writer.max_decoded_bytes));
            count += write_blocks(&prefix, group, &window, job.log_block_version, &mut next_block, writer)?;
            rest = later;
        }
    }
    Ok(count)
}

/// Returns the number of leading chunks to decompress and sort together: the fewest that reach `max_bytes`.
fn group_len(chunks: &[Arc<LogsChunk>], max_bytes: u64) -> usize {
    let mut bytes = 0;
    let last = chunks.iter().position(|chunk| {
        bytes += uncompressed_size(chunk) + chunk.rows() as u64 * DECODED_ROW_BYTES;
        bytes >= max_bytes
    });
    last.map_or(chunks.len(), |last| last + 1)
}

fn chunks_by_tenant(class: u8, job: &FlushJob) -> BTreeMap<Tenant, Vec<Arc<LogsChunk>>> {
    let mut tenants: BTreeMap<Tenant, Vec<Arc<LogsChunk>>> = BTreeMap::new();
    for memtable in &job.memtables {
        for (tenant_id, chunks) in &memtable.tables.logs.chunks {
            let Some(tenant) = job.names.tenants.get(tenant_id) else { continue };
            if job.classes.get(tenant) == Some(&class) {
                tenants.entry(tenant.clone()).or_default().extend(chunks.iter().cloned());
            }
        }
    }
    tenants
}

/// The label by which streams are grouped. Every stream has it.
const SERVICE_LABEL: &str = "service_name";

/// The number of timestamps to sample per slice when choosing slice boundaries.
const SAMPLES_PER_SLICE: usize = 64;

/// Approximate memory per decompressed record in addition to its text: its row key, offsets and sort key.
const DECODED_ROW_BYTES: u64 = 64;

/// The sort key of a record. The fields are compared in declaration order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    slice: u32,
    stream: u32,
    time_ns: i64,
    chunk_index: u32,
    row: u32,
}

/// Writes the records of `chunks` that are in `window` as blocks, and returns their number. Numbers the
/// blocks from `next_block`, and advances it.
fn write_blocks(
    prefix: &[u8],
    chunks: &[Arc<LogsChunk>],
    window: &Range<i64>,
    version: LogBlockVersion,
    next_block: &mut u32,
    writer: &mut FlushWriter,
) -> Result<u64, Error> {
    // Order streams by service, because most queries select a service.
    let service = |labels: &Labels| labels.get(SERVICE_LABEL).unwrap_or_default().to_owned();
    let mut stream_ids: BTreeMap<&Labels, u32> = BTreeMap::new();
    for stream in chunks.iter().flat_map(|chunk| chunk.streams()) {
        stream_ids.insert(&stream.labels, 0);
    }
    let mut streams: Vec<(String, &Labels)> =
        stream_ids.keys().map(|labels| (service(labels), *labels)).collect();
    streams.sort_unstable();
    for ((_, labels), stream_id) in streams.iter().zip(0..) {
        stream_ids.insert(labels, stream_id);
    }

    let decoded: Vec<LogRows> = chunks.iter().map(|chunk| chunk.decompress()).collect::<Result<_, _>>()?;
    let boundaries = slice_boundaries(&decoded, window);
    let mut sort_keys: Vec<SortKey> = Vec::new();
    for ((chunk, rows), chunk_index) in chunks.iter().zip(&decoded).zip(0..) {
        let stream_ids: Vec<u32> = chunk.streams().iter().map(|stream| stream_ids[&stream.labels]).collect();
        for ((stream, time_ns), row) in rows.row_keys().iter().zip(0..) {
            if window.contains(&ns_to_ms(*time_ns)) {
                let slice = boundaries.partition_point(|end_ns| end_ns <= time_ns) as u32;
                let stream = stream_ids[*stream as usize];
                sort_keys.push(SortKey { slice, stream, time_ns: *time_ns, chunk_index, row });
            }
        }
    }
    // The chunk and row indexes keep records with equal timestamps in arrival order.
    sort_keys.sort_unstable();

    let mut block = LogBlockWriter::with_version(version);
    let mut number = *next_block;
    let mut pairs = Vec::new();
    let mut last_slice = 0u32;
    let mut last_stream = 0u32;
    for &SortKey { slice, stream, chunk_index, row, .. } in &sort_keys {
        let (service, labels) = &streams[stream as usize];
        let is_new_service = stream != last_stream && *service != streams[last_stream as usize].0;
        let is_boundary = slice != last_slice || is_new_service;
        last_slice = slice;
        last_stream = stream;

        if block.is_full() || (is_boundary && block.has_min_size()) {
            put_block(prefix, number, block.finish()?, writer);
            number += 1;
        }
        block.push(labels, &decoded[chunk_index as usize].row(row as usize, |_| true, &mut pairs).1);
    }

    if !block.is_empty() {
        put_block(prefix, number, block.finish()?, writer);
        number += 1;
    }
    *next_block = number;
    Ok(sort_keys.len() as u64)
}

/// Returns the start timestamp of every slice except the first, chosen so that all slices have about the same
/// number of records.
fn slice_boundaries(decoded: &[LogRows], window: &Range<i64>) -> Vec<i64> {
    let bytes = decoded.iter().map(LogRows::line_bytes).sum::<usize>();
    // The rounded square root of the expected number of blocks.
    let count = (4 * bytes / MAX_BLOCK_BYTES).isqrt().div_ceil(2);
    if count < 2 {
        return Vec::new();
    }
    let rows: usize = decoded.iter().map(LogRows::len).sum();
    let times = decoded.iter().flat_map(|rows| rows.row_keys()).map(|(_, time_ns)| *time_ns);
    let sample = times.step_by((rows / (SAMPLES_PER_SLICE * count)).max(1));
    let mut sample: Vec<i64> = sample.filter(|time_ns| window.contains(&ns_to_ms(*time_ns))).collect();
    sample.sort_unstable();
    let mut boundaries: Vec<i64> =
        (1..count).filter_map(|slice| sample.get(slice * sample.len() / count).copied()).collect();
    boundaries.dedup();
    boundaries
}

fn put_block(prefix: &[u8], number: u32, block: EncodedLogBlock, writer: &mut FlushWriter) {
    writer.put_index(keys::block(prefix, KeySection::LogHeaders, number), block.header);
    writer.put_index(keys::block(prefix, KeySection::LogFilters, number), block.filter);
    if !block.minute_counts.is_empty() {
        writer.put_data(keys::block(prefix, KeySection::LogMinutes, number), block.minute_counts);
    }
    writer.put_data(keys::block(prefix, KeySection::LogHeads, number), block.row_times);
    writer.put_data(keys::block(prefix, KeySection::LogTexts, number), block.texts);
}
