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

use super::entry::ms;
use crate::Error;
use crate::events::{Block, BlockWriter, MAX_BYTES};
use crate::window::flush::{Job, Writer};
use crate::window::keys::{self, Section};

/// Writes the job's log records that belong to the writer's retention class, and returns their number.
pub(super) fn flush(job: &Job, to: &mut Writer) -> Result<u64, Error> {
    let start_ms = to.of.window_ms;
    let window = start_ms..start_ms.saturating_add(job.window_len_ms);
    let mut count = 0;
    for (tenant, chunks) in by_tenant(to.of.class, job) {
        count += write(&keys::tenant(to.of, job.shard, &tenant), &chunks, &window, to)?;
    }
    Ok(count)
}

fn by_tenant(class: u8, job: &Job) -> BTreeMap<Tenant, Vec<Arc<LogsChunk>>> {
    let mut tenants: BTreeMap<Tenant, Vec<Arc<LogsChunk>>> = BTreeMap::new();
    for memtable in &job.memtables {
        for (number, chunks) in &memtable.tables.logs.chunks {
            let Some(tenant) = job.names.tenants.get(number) else { continue };
            if job.classes.get(tenant) == Some(&class) {
                tenants.entry(tenant.clone()).or_default().extend(chunks.iter().cloned());
            }
        }
    }
    tenants
}

/// The label by which streams are grouped. Every stream has it.
const SERVICE: &str = "service_name";

/// The number of timestamps to sample per slice when choosing slice boundaries.
const SAMPLES: usize = 64;

/// The sort order of a record: time slice and stream, timestamp, chunk index, row index.
type Place = ((u32, u32), i64, u32, u32);

/// Writes the records of `chunks` that are in `window` as blocks, and returns their number.
fn write(
    prefix: &[u8],
    chunks: &[Arc<LogsChunk>],
    window: &Range<i64>,
    to: &mut Writer,
) -> Result<u64, Error> {
    // Order streams by service, because most queries select a service.
    let service = |labels: &Labels| labels.get(SERVICE).unwrap_or_default().to_owned();
    let mut numbers: BTreeMap<&Labels, u32> = BTreeMap::new();
    for stream in chunks.iter().flat_map(|chunk| chunk.streams()) {
        numbers.insert(&stream.labels, 0);
    }
    let mut streams: Vec<(String, &Labels)> = numbers.keys().map(|of| (service(of), *of)).collect();
    streams.sort_unstable();
    for ((_, labels), number) in streams.iter().zip(0..) {
        numbers.insert(labels, number);
    }
    let opened: Vec<LogRows> = chunks.iter().map(|chunk| chunk.open()).collect::<Result<_, _>>()?;
    let ends = slices(&opened, window);
    let mut places: Vec<Place> = Vec::new();
    for ((chunk, rows), at) in chunks.iter().zip(&opened).zip(0..) {
        let numbers: Vec<u32> = chunk.streams().iter().map(|stream| numbers[&stream.labels]).collect();
        for ((stream, time_ns), row) in rows.heads().iter().zip(0..) {
            if window.contains(&ms(*time_ns)) {
                let slice = ends.partition_point(|end_ns| end_ns <= time_ns) as u32;
                places.push(((slice, numbers[*stream as usize]), *time_ns, at, row));
            }
        }
    }
    // The chunk and row indexes keep records with equal timestamps in arrival order.
    places.sort_unstable();
    let (mut block, mut number, mut pairs) = (BlockWriter::new(), 0, Vec::new());
    let mut last = (0, 0);
    for ((slice, stream), _, chunk, row) in &places {
        let (service, labels) = &streams[*stream as usize];
        let is_other = *slice != last.0 || (*stream != last.1 && *service != streams[last.1 as usize].0);
        last = (*slice, *stream);
        if block.is_full() || (is_other && block.has_enough()) {
            put(prefix, number, block.finish()?, to);
            number += 1;
        }
        block.push(labels, &opened[*chunk as usize].row(*row as usize, |_| true, &mut pairs).1);
    }
    if !block.is_empty() {
        put(prefix, number, block.finish()?, to);
    }
    Ok(places.len() as u64)
}

/// Returns the start timestamp of every slice except the first, chosen so that all slices have about the same
/// number of records.
fn slices(opened: &[LogRows], window: &Range<i64>) -> Vec<i64> {
    let bytes = opened.iter().map(LogRows::line_bytes).sum::<usize>();
    // The rounded square root of the expected number of blocks.
    let count = (4 * bytes / MAX_BYTES).isqrt().div_ceil(2);
    if count < 2 {
        return Vec::new();
    }
    let rows: usize = opened.iter().map(LogRows::len).sum();
    let times = opened.iter().flat_map(|rows| rows.heads()).map(|(_, time_ns)| *time_ns);
    let some = times.step_by((rows / (SAMPLES * count)).max(1));
    let mut some: Vec<i64> = some.filter(|time_ns| window.contains(&ms(*time_ns))).collect();
    some.sort_unstable();
    let mut ends: Vec<i64> =
        (1..count).filter_map(|slice| some.get(slice * some.len() / count).copied()).collect();
    ends.dedup();
    ends
}

fn put(prefix: &[u8], number: u32, block: Block, to: &mut Writer) {
    to.put_index(keys::block(prefix, Section::LogHeaders, number), block.header);
    to.put_index(keys::block(prefix, Section::LogFilters, number), block.filter);
    if !block.minutes.is_empty() {
        to.put_data(keys::block(prefix, Section::LogMinutes, number), block.minutes);
    }
    to.put_data(keys::block(prefix, Section::LogHeads, number), block.heads);
    to.put_data(keys::block(prefix, Section::LogTexts, number), block.texts);
}
