//! Lists the log records of recent WAL entries. Blocks do not record when their records arrived.

use bytes::Bytes;
use tricord_fragment::changes::ShardPositions;
use tricord_model::codec::Reader;
use tricord_model::logs::LogsChunk;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Labels, Seq, ShardId, Signal};

use crate::cold::entry::is_tiering_entry;
use crate::expiry::is_expiry_entry;
use crate::logs::{LogArrival, LogsQuery};
use crate::shard::payload::PayloadReader;
use crate::tombstone::is_delete;
use crate::{Error, StoreReader};

/// The size of the entries that are in memory together.
const READ_BYTES: usize = 1 << 20;
/// Maximum size of the entries that one scan reads, including those of other tenants and signals.
const MAX_SCAN_BYTES: u64 = 256 << 20;

impl StoreReader {
    /// Visits the records with the streams and times of `query` that the entries after `positions` have added, in each
    /// shard's order of arrival, and advances `positions` to the last applied entries. Skips the shards without a position.
    /// Returns `false` if some of the entries have been trimmed.
    ///
    /// # Errors
    /// [`Error::QueryLimit`] if the entries are too large, or the same as [`StoreReader::scan_logs`].
    pub fn scan_log_arrivals(
        &self,
        query: &LogsQuery,
        positions: &mut ShardPositions,
        visit: &mut dyn FnMut(LogArrival<'_>) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let mut is_complete = true;
        let mut scanned_bytes = 0;
        for handle in self.handles.iter() {
            let Some(position) = positions.get_mut(&handle.id) else { continue };
            let mut after = *position;

            let shard = self.lock_shard(handle)?;
            let base = shard.base.seq;
            let applied = shard.applied.seq;
            let changed_ms = shard.changes.lock().probe(&self.tenant, Signal::Logs, Some(after), applied);
            drop(shard);

            *position = after.max(applied);
            if changed_ms.saturating_mul(NANOS_PER_MS) >= query.end_ns {
                continue;
            }

            while after < applied {
                self.check_cancel()?;
                let entries = self.core.wal()?.entries(handle.id, after, READ_BYTES)?.unwrap_or_default();
                let Some(last) = entries.last() else {
                    // Only the entries up to the base can be trimmed.
                    is_complete = false;
                    after = if after < base { base } else { applied };
                    continue;
                };
                after = last.seq;

                for entry in entries.iter().take_while(|entry| entry.seq <= applied) {
                    scanned_bytes += entry.payload.len() as u64;
                    for chunk in self.decode_log_chunks(&entry.payload)? {
                        visit_chunk(&chunk, query, (handle.id, entry.seq), visit)?;
                    }
                }
                if scanned_bytes > MAX_SCAN_BYTES {
                    return Err(Error::QueryLimit { resource: "wal_bytes", limit: MAX_SCAN_BYTES });
                }
            }
        }
        Ok(is_complete)
    }

    /// Returns the tenant's log chunks in the payload of any entry.
    fn decode_log_chunks(&self, payload: &[u8]) -> Result<Vec<LogsChunk>, Error> {
        let mut chunks = Vec::new();
        if is_delete(payload) || is_expiry_entry(payload) || is_tiering_entry(payload) {
            return Ok(chunks);
        }
        let mut payload = PayloadReader::new(payload)?;
        if payload.tenant != self.tenant {
            return Ok(chunks);
        }

        let mut samples = Vec::new();
        while payload.next_skipping_single_samples(&mut samples)?.is_some() {}
        let sections = payload.finish()?;
        let [_, section, _] = &sections.events;

        let mut input = Reader::new(section.as_slice());
        while !input.is_empty() {
            chunks.push(LogsChunk::read(Bytes::copy_from_slice(input.bytes()?))?);
        }
        Ok(chunks)
    }
}

fn visit_chunk(
    chunk: &LogsChunk,
    query: &LogsQuery,
    (shard, seq): (ShardId, Seq),
    visit: &mut dyn FnMut(LogArrival<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let selected: Vec<Option<&Labels>> = chunk
        .streams()
        .iter()
        .map(|stream| query.selects(&stream.labels, stream.min_ns, stream.max_ns).then_some(&stream.labels))
        .collect();
    if selected.iter().all(Option::is_none) {
        return Ok(());
    }

    for (stream, time_ns) in chunk.row_keys()? {
        if let Some(labels) = selected[stream as usize]
            && query.overlaps(time_ns, time_ns)
        {
            visit(LogArrival { shard, seq, labels, time_ns })?;
        }
    }
    Ok(())
}
