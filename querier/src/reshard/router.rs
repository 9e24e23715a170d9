//! Batches the records of one tenant and source shard by their new shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tricord_model::{BatchWriter, Labels, LogRow, LogsWriter, ShardId, SpanRecord, Tenant};
use tricord_profile::{ChunkBuilder, Profile, Symbols};
use tricord_routing::{profile_shard, series_shard, trace_shard};
use tricord_storage::ExportedRecord;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, WriteSink};

/// The uncompressed size at which a write is complete.
const TARGET_WRITE_BYTES: usize = 4 << 20;
/// The number of log streams and profiles at which a write is complete. A shard recognizes a repeated write by their
/// hashes, of which it keeps 32,768.
const TARGET_WRITE_HASHES: usize = 8192;

/// The shard counts of a backup and of the cluster into which it is restored.
#[derive(Clone, Copy, Debug)]
pub struct ShardCounts {
    /// The shard count of the backup.
    pub old: u32,
    /// The shard count of the cluster.
    pub new: u32,
}

/// The part of the next write that goes to one shard.
#[derive(Default)]
struct ShardBuffer {
    batch: BatchWriter,
    spans: Vec<SpanRecord>,
    logs: LogsWriter,
}

/// Collects records and passes them to a sink as writes. The writes depend only on the sequence of records.
pub(super) struct RecordRouter<'s> {
    tenant: Tenant,
    kind: pb::RestoreKind,
    source: ShardId,
    counts: ShardCounts,
    sink: WriteSink<'s>,
    /// Set when the sink has rejected a write.
    is_stopped: Arc<AtomicBool>,
    write_count: u64,
    buffers: BTreeMap<ShardId, ShardBuffer>,
    buffered_bytes: usize,
    buffered_hashes: usize,
    /// The stream of the previous log record in this write, and its shard.
    last_stream: Option<(Labels, ShardId)>,
}

impl<'s> RecordRouter<'s> {
    pub(super) fn new(
        tenant: Tenant,
        kind: pb::RestoreKind,
        source: ShardId,
        counts: ShardCounts,
        sink: WriteSink<'s>,
    ) -> Self {
        Self {
            tenant,
            kind,
            source,
            counts,
            sink,
            is_stopped: Arc::default(),
            write_count: 0,
            buffers: BTreeMap::new(),
            buffered_bytes: 0,
            buffered_hashes: 0,
            last_stream: None,
        }
    }

    /// Returns a flag that is set when further records would be discarded.
    pub(super) fn stop_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_stopped)
    }

    pub(super) fn add(&mut self, record: ExportedRecord<'_>) {
        match record {
            ExportedRecord::Series(labels, data) => {
                let shard = series_shard(&self.tenant, labels, self.counts.new);
                self.add_to_batch(shard, |batch| _ = batch.push_series(labels.iter(), &data));
            }
            ExportedRecord::Metadata(family, metadata) => {
                // Queries merge the metadata of all shards, and a shard stores one variant per family.
                let shard = ShardId(self.source.0 % self.counts.new.max(1));
                self.add_to_batch(shard, |batch| batch.push_metadata(family, metadata));
            }
            ExportedRecord::Span(span) => {
                let shard = trace_shard(&self.tenant, &span.trace_id, self.counts.new);
                self.buffered_bytes +=
                    size_of::<SpanRecord>() + span.span.len() + span.resource.len() + span.scope.len();
                self.buffers.entry(shard).or_default().spans.push(span.clone());
            }
            ExportedRecord::Log(stream, row) => self.add_log(stream, &row),
            ExportedRecord::Profiles(symbols, profiles) => self.add_profiles(symbols, profiles),
        }

        if self.buffered_bytes >= TARGET_WRITE_BYTES || self.buffered_hashes >= TARGET_WRITE_HASHES {
            self.flush();
        }
    }

    /// Sends the remaining records. Fails if the sink has rejected any write.
    pub(super) fn finish(mut self) -> Result<(), Error> {
        self.flush();
        if self.is_stopped.load(Ordering::Relaxed) { Err(stopped_error()) } else { Ok(()) }
    }

    fn add_to_batch(&mut self, shard: ShardId, push: impl FnOnce(&mut BatchWriter)) {
        let batch = &mut self.buffers.entry(shard).or_default().batch;
        let previous_bytes = batch.len();
        push(batch);
        self.buffered_bytes += batch.len() - previous_bytes;
    }

    fn add_log(&mut self, stream: &Labels, row: &LogRow<'_>) {
        let shard = match &self.last_stream {
            Some((last, shard)) if last == stream => *shard,
            _ => {
                let shard = self.stream_shard(stream);
                self.last_stream = Some((stream.clone(), shard));
                self.buffered_hashes += 1;
                shard
            }
        };

        let logs = &mut self.buffers.entry(shard).or_default().logs;
        let previous_bytes = logs.bytes();
        logs.push(&stream.iter().collect::<Vec<_>>(), row);
        self.buffered_bytes += logs.bytes() - previous_bytes;
    }

    /// Returns the new shard for the source shard's records of a stream. Ingesters spread a high-volume stream over the
    /// shards after its home shard, so the records keep their distance from it.
    fn stream_shard(&self, stream: &Labels) -> ShardId {
        let old_count = self.counts.old.max(1);
        let old_home = series_shard(&self.tenant, stream, old_count);
        let offset = (self.source.0 + old_count - old_home.0) % old_count;

        let new_home = series_shard(&self.tenant, stream, self.counts.new);
        ShardId((new_home.0 + offset) % self.counts.new.max(1))
    }

    fn add_profiles(&mut self, symbols: &Symbols, profiles: Vec<Profile>) {
        self.buffered_hashes += profiles.len();
        let mut by_shard: BTreeMap<ShardId, Vec<Profile>> = BTreeMap::new();
        for profile in profiles {
            let shard = profile_shard(&self.tenant, &profile.header.labels, self.counts.new);
            by_shard.entry(shard).or_default().push(profile);
        }

        for (shard, profiles) in by_shard {
            let mut chunk = ChunkBuilder::default();
            chunk.add(symbols, profiles);
            let encoded = chunk.finish().encode();
            self.add_to_batch(shard, |batch| batch.push_profile_chunk(&encoded));
        }
    }

    fn flush(&mut self) {
        let buffers = std::mem::take(&mut self.buffers);
        self.buffered_bytes = 0;
        self.buffered_hashes = 0;
        self.last_stream = None;
        if buffers.is_empty() || self.is_stopped.load(Ordering::Relaxed) {
            return;
        }

        // With this salt, equal log records are a retry only if they are in the same write.
        let salt = (u64::from(self.source.0) << 48) | self.write_count;
        self.write_count += 1;

        let shards = buffers.into_iter().map(|(shard, buffer)| pb::ShardWrite {
            shard: shard.0,
            batch: buffer.finish(salt).into(),
            ..Default::default()
        });
        let request = pb::WriteRequest {
            tenant: self.tenant.as_str().to_owned(),
            shards: shards.collect(),
            restore: self.kind.into(),
            ..Default::default()
        };
        if !(self.sink)(request) {
            self.is_stopped.store(true, Ordering::Relaxed);
        }
    }
}

impl ShardBuffer {
    /// Returns the encoded batch.
    fn finish(mut self, salt: u64) -> Vec<u8> {
        if !self.spans.is_empty() {
            self.batch.push_spans(&self.spans);
        }
        if !self.logs.is_empty() {
            self.logs.salt_hashes(salt);
            self.batch.push_log_chunk(&self.logs.finish());
        }
        self.batch.finish()
    }
}

/// Returns the error for a write that the sink has rejected.
pub(super) fn stopped_error() -> Error {
    Error::new(ErrorKind::Cancelled, "the restore has stopped")
}

#[cfg(test)]
mod tests {
    use tricord_model::{BatchView, LogsChunk};

    use super::*;

    const COUNTS: ShardCounts = ShardCounts { old: 4, new: 7 };

    /// Routes equal log records, and returns the hash and the record count of the stream in each write.
    fn route_equal_lines(source: u32, count: usize) -> Vec<(u64, u64)> {
        let mut streams = Vec::new();
        let mut sink = |request: pb::WriteRequest| {
            let batch = BatchView::read(&request.shards[0].batch).unwrap();
            let chunk = LogsChunk::read(batch.logs[0].to_vec().into()).unwrap();
            streams.push((chunk.streams()[0].hash, chunk.streams()[0].rows));
            true
        };

        let mut router = RecordRouter::new(
            Tenant::default(),
            pb::RestoreKind::Records,
            ShardId(source),
            COUNTS,
            &mut sink,
        );
        let stream = Labels::from_pairs([("app", "shop")]);
        let line = "x".repeat(TARGET_WRITE_BYTES / 2);
        for _ in 0..count {
            router.add(ExportedRecord::Log(&stream, LogRow { time_ns: 1, line: &line, metadata: &[] }));
        }

        router.finish().unwrap();
        streams
    }

    #[test]
    fn spread_stream_stays_spread() {
        let tenant = Tenant::default();
        let stream = Labels::from_pairs([("app", "shop")]);
        let mut sink = |_: pb::WriteRequest| true;

        for offset in 0..COUNTS.old {
            let source = ShardId((series_shard(&tenant, &stream, COUNTS.old).0 + offset) % COUNTS.old);
            let router =
                RecordRouter::new(tenant.clone(), pb::RestoreKind::Records, source, COUNTS, &mut sink);
            let expected = (series_shard(&tenant, &stream, COUNTS.new).0 + offset) % COUNTS.new;
            assert_eq!(router.stream_shard(&stream), ShardId(expected));
        }
    }

    #[test]
    fn equal_log_records_are_retries_only_in_a_repeated_write() {
        let writes = route_equal_lines(0, 4);
        assert_eq!(writes.iter().map(|(_, rows)| *rows).collect::<Vec<_>>(), [2, 2]);
        assert_ne!(writes[0], writes[1]);
        assert_ne!(writes[0], route_equal_lines(1, 2)[0]);
        assert_eq!(writes, route_equal_lines(0, 4));
    }
}
