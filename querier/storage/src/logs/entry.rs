//! Log records in WAL entries: validation on the primary, and applying entries to the memtables.
//!
//! The log section of an entry is a list of chunks. They are usually byte-for-byte copies of the chunks that
//! the ingester sent. A chunk's lines are decompressed here only if some of its records are rejected or
//! duplicates.

use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashSet;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::logs::{ChunkStream, LogsChunk};
use tricord_model::{BatchView, LogRow};

use super::LogDeleteFilter;
use super::segment::BufferedChunk;
use super::stream_times::StreamTimes;
use super::table::LogTable;
use crate::ingest::{
    ApplyTarget, SectionChunks, TenantDedupWindow, ValidationContext, ValidationRules, add_rejection_reason,
};
use crate::{Error, WriteCounts};

/// Takes the log records from a batch, adds them to `counts`, and returns the entry section, which may be empty.
pub(crate) fn validate<'a>(
    batch: &mut BatchView<'a>,
    context: &mut ValidationContext<'_>,
    rules: ValidationRules,
    counts: &mut WriteCounts,
) -> Result<SectionChunks<'a>, Error> {
    let encoded_chunks = std::mem::take(&mut batch.logs);
    if encoded_chunks.is_empty() {
        return Ok(SectionChunks::default());
    }

    counts.accepted_log_range_ms = Some(rules.accepted_range());
    let chunks: Vec<LogsChunk> = encoded_chunks
        .into_iter()
        .map(|chunk| LogsChunk::read(Bytes::copy_from_slice(chunk)))
        .collect::<Result<_, _>>()
        .map_err(malformed)?;

    let mut section = Vec::new();
    let mut accepted_hashes = HashSet::default();
    for chunk in chunks {
        if let Some(accepted) = filter_chunk(chunk, &context.dedup, &accepted_hashes, rules, counts)? {
            Writer::new(&mut section).bytes(accepted.encoded());
            accepted_hashes.extend(accepted.streams().iter().map(|stream| stream.hash));
        }
    }

    // Record only the hashes of accepted streams. A retry of rejected records may succeed after a clock
    // is corrected or retention is extended.
    context.accepted_hashes.extend(accepted_hashes);
    Ok(section.into())
}

/// Adds the log records of a section to the memtables.
pub(crate) fn apply(section: &[u8], target: &mut impl ApplyTarget<LogTable>) -> Result<(), Error> {
    let input = &mut Reader::new(section);
    while !input.is_empty() {
        // Copy the chunk, because a slice would keep the entire payload in memory.
        let chunk = Arc::new(LogsChunk::read(Bytes::copy_from_slice(input.bytes()?))?);
        target.record_part_hashes(chunk.streams().iter().map(|stream| stream.hash));

        let times = StreamTimes::from_chunk(&chunk, target.window_len_ms())?;
        for (window_ms, records) in count_by_window(&chunk, target.window_len_ms())? {
            let end_ms = window_ms.saturating_add(target.window_len_ms());
            let buffered = BufferedChunk { records: Arc::clone(&chunk), window_ms: window_ms..end_ms };

            let streams = times.in_window(window_ms);
            let oldest_ms = streams.first().map_or(window_ms, |(_, bounds)| bounds.first_ms);
            target.insert_records(oldest_ms, records, |table, tenant| {
                table.push(tenant, buffered, streams);
                table.added_records += records;
            });
        }
    }
    Ok(())
}

/// Returns the chunk without rejected and duplicate records, or `None` if no record remains. Updates
/// `counts`.
fn filter_chunk(
    chunk: LogsChunk,
    dedup: &TenantDedupWindow<'_>,
    batch_hashes: &HashSet<u64>,
    rules: ValidationRules,
    counts: &mut WriteCounts,
) -> Result<Option<LogsChunk>, Error> {
    let mut retries = Vec::with_capacity(chunk.streams().len());
    let mut is_fully_accepted = true;
    for stream in chunk.streams() {
        let retry = detect_retry(stream, dedup, batch_hashes)?;
        if retry.is_some() {
            is_fully_accepted = false;
        } else if let Some(reason) =
            [stream.min_ns, stream.max_ns].iter().find_map(|ns| rules.rejection_reason(ns_to_ms(*ns)))
        {
            add_rejection_reason(counts, &stream.labels, reason);
            is_fully_accepted = false;
        }
        retries.push(retry);
    }

    if is_fully_accepted {
        counts.logs += chunk.rows() as u64;
        return Ok(Some(chunk));
    }
    if retries.iter().all(|retry| retry.as_ref().is_some_and(LogDeleteFilter::is_empty)) {
        counts.duplicates += chunk.rows() as u64;
        return Ok(None);
    }

    let accepted_range = rules.accepted_range();
    let mut should_keep = |stream: u32, row: &LogRow<'_>| {
        if retries[stream as usize].as_mut().is_some_and(|deletes| !deletes.is_deleted(row)) {
            counts.duplicates += 1;
            return false;
        }

        let is_accepted = accepted_range.contains(&ns_to_ms(row.time_ns));
        counts.logs += u64::from(is_accepted);
        counts.rejected_logs += u64::from(!is_accepted);
        is_accepted
    };

    let retained = chunk.retain(&mut should_keep).map_err(malformed)?;
    retained.map(|encoded| LogsChunk::read(Bytes::from(encoded))).transpose().map_err(malformed)
}

/// If the shard has accepted the same records before, returns a filter for those that were deleted since.
fn detect_retry(
    stream: &ChunkStream,
    dedup: &TenantDedupWindow<'_>,
    batch_hashes: &HashSet<u64>,
) -> Result<Option<LogDeleteFilter>, Error> {
    // One batch of Kafka messages can contain a message and its retry.
    if batch_hashes.contains(&stream.hash) {
        return LogDeleteFilter::new(&[]).map(Some);
    }

    let Some(deletes) = dedup.deletes_since(stream.hash) else { return Ok(None) };
    let tombstones = deletes.iter().filter_map(|delete| delete.tombstone.clone());
    let matching: Vec<_> =
        tombstones.filter(|tombstone| tombstone.deletion.matches(&stream.labels)).collect();

    let mut filter = LogDeleteFilter::new(&matching)?;
    filter.set_stream(&stream.labels);
    Ok(Some(filter))
}

fn malformed(error: CodecError) -> Error {
    Error::Invalid(format!("cannot decode log records: {error}"))
}

/// Converts a timestamp to milliseconds, rounding down. The result determines a record's window and its
/// retention.
pub(crate) fn ns_to_ms(time_ns: i64) -> i64 {
    time_ns.div_euclid(1_000_000)
}

/// Returns the start time and record count of each window in which the chunk has records.
fn count_by_window(chunk: &LogsChunk, window_len_ms: i64) -> Result<Vec<(i64, u64)>, Error> {
    let window_of = |time_ns: i64| ns_to_ms(time_ns).div_euclid(window_len_ms);
    let min = chunk.streams().iter().map(|stream| window_of(stream.min_ns)).min();
    let max = chunk.streams().iter().map(|stream| window_of(stream.max_ns)).max();
    let (Some(min), Some(max)) = (min, max) else { return Ok(Vec::new()) };
    if min == max {
        return Ok(vec![(min * window_len_ms, chunk.rows() as u64)]);
    }
    let mut counts = std::collections::BTreeMap::new();
    for (_, time_ns) in chunk.row_keys()? {
        *counts.entry(window_of(time_ns) * window_len_ms).or_default() += 1;
    }
    Ok(counts.into_iter().collect())
}
