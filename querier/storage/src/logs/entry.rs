//! Log records in WAL entries: validation on the primary, and applying entries to the memtables.
//!
//! The log section of an entry is a list of chunks. They are usually byte-for-byte copies of the chunks that
//! the ingester sent. A chunk's lines are decompressed here only if some of its records are rejected or
//! duplicates.

use std::sync::Arc;

use bytes::Bytes;
use tricord_model::BatchView;
use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::LogsChunk;

use super::{Logs, TenantRepeats};
use crate::shard::{Arrival, Pieces, Rules, give_reason};
use crate::signal::Events;
use crate::{Counts, Error};

impl Events for Logs {
    fn validate<'a>(
        &self,
        batch: &mut BatchView<'a>,
        repeats: &mut TenantRepeats<'_>,
        rules: Rules,
        counts: &mut Counts,
    ) -> Result<Pieces<'a>, Error> {
        let sent = std::mem::take(&mut batch.logs);
        if sent.is_empty() {
            return Ok(Pieces::default());
        }
        counts.accepted_logs = Some(rules.accepted());
        let malformed = |error| Error::Invalid(format!("cannot read log records: {error}"));
        // Decode all chunks first, so that a malformed chunk leaves the dedup window unchanged.
        let chunks: Vec<LogsChunk> = sent
            .into_iter()
            .map(|chunk| LogsChunk::read(Bytes::copy_from_slice(chunk)))
            .collect::<Result<_, _>>()
            .map_err(malformed)?;
        let (mut section, mut all) = (Vec::new(), Vec::new());
        for chunk in chunks {
            if let Some(accepted) = accepted(chunk, repeats, rules, counts).map_err(malformed)? {
                Writer::new(&mut section).bytes(accepted.encoded());
                all.push(accepted);
            }
        }
        // Record only accepted streams. A retry of rejected records may succeed after a clock is corrected or
        // retention is extended.
        all.iter().flat_map(LogsChunk::streams).for_each(|stream| repeats.note(stream.hash));
        Ok(section.into())
    }

    fn apply(&self, section: &[u8], to: &mut Arrival<'_>) -> Result<(), Error> {
        let input = &mut Reader::new(section);
        while !input.is_empty() {
            let chunk = Arc::new(LogsChunk::read(to.keep(input.bytes()?))?);
            to.note_parts(chunk.streams().iter().map(|stream| stream.hash));
            for (time_ms, records) in windows(&chunk, to.window_len_ms())? {
                to.put(time_ms, records, |tables, tenant| tables.logs.push(tenant, Arc::clone(&chunk)));
            }
        }
        Ok(())
    }
}

/// Returns the chunk without rejected and duplicate records, or `None` if no record remains. Updates
/// `counts`.
fn accepted(
    chunk: LogsChunk,
    repeats: &TenantRepeats<'_>,
    rules: Rules,
    counts: &mut Counts,
) -> Result<Option<LogsChunk>, tricord_model::codec::CodecError> {
    let mut is_whole = true;
    for stream in chunk.streams() {
        if repeats.contains(stream.hash) {
            counts.duplicates += stream.rows;
            is_whole = false;
        } else if let Some(why) = [stream.min_ns, stream.max_ns].iter().find_map(|ns| rules.refuse(ms(*ns))) {
            give_reason(counts, &stream.labels, &why);
            is_whole = false;
        }
    }
    if is_whole {
        counts.logs += chunk.rows() as u64;
        return Ok(Some(chunk));
    }
    for (stream, time_ns) in chunk.heads()? {
        if repeats.contains(chunk.streams()[stream as usize].hash) {
            continue;
        }
        match rules.refuse(ms(time_ns)) {
            None => counts.logs += 1,
            Some(_) => counts.rejected_logs += 1,
        }
    }
    let keep = |stream: u32, time_ns: i64| {
        !repeats.contains(chunk.streams()[stream as usize].hash) && rules.refuse(ms(time_ns)).is_none()
    };
    chunk.retain(&keep)?.map(|kept| LogsChunk::read(Bytes::from(kept))).transpose()
}

/// Converts a timestamp to milliseconds, rounding down. The result determines a record's window and its
/// retention.
pub(super) fn ms(time_ns: i64) -> i64 {
    time_ns.div_euclid(1_000_000)
}

/// Returns the start time and record count of each window in which the chunk has records.
fn windows(chunk: &LogsChunk, window_len_ms: i64) -> Result<Vec<(i64, u64)>, Error> {
    let of = |time_ns: i64| ms(time_ns).div_euclid(window_len_ms);
    let min = chunk.streams().iter().map(|stream| of(stream.min_ns)).min();
    let max = chunk.streams().iter().map(|stream| of(stream.max_ns)).max();
    let (Some(min), Some(max)) = (min, max) else { return Ok(Vec::new()) };
    if min == max {
        return Ok(vec![(min * window_len_ms, chunk.rows() as u64)]);
    }
    let mut all = std::collections::BTreeMap::new();
    for (_, time_ns) in chunk.heads()? {
        *all.entry(of(time_ns) * window_len_ms).or_default() += 1;
    }
    Ok(all.into_iter().collect())
}
