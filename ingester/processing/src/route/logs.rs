//! Routes log records. The records for each shard are collected into chunks, which are compressed and added
//! to the shard's batches.

use tricord_model::codec::Writer;
use tricord_model::{LogRow, LogsWriter, ShardId};
use tricord_runtime::since_epoch;

use super::identity::hash_sent_record;
use super::stream_spreading::time_slice;
use super::{RecordIdentity, ShardRouter};
use crate::config::TenantLimits;
use crate::decode::labels::truncate_for_message;
use crate::decode::logs::{RecordCollector, RecordSink, SentRecord};
use crate::decode::{DecodeBudget, SeriesSink};
use crate::error::Error;
use crate::limits::check_label_limits;
use crate::log_rules::{RetryKey, RuleSink};
use crate::outcome::Rejections;

/// A new chunk is started when a record would make the uncompressed size exceed this limit.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// A record cannot be split, so it must fit into one RPC message.
const MAX_RECORD_BYTES: usize = 8 << 20;

/// The open chunks of a request, at most one per shard.
#[derive(Debug, Default)]
pub(super) struct ChunkBuilders {
    open: Vec<OpenChunk>,
    identity: RecordIdentity,
    /// The previous record's stream labels as length-prefixed strings. Consecutive records usually share a
    /// stream.
    last_stream: Vec<u8>,
    /// The shard that the previous stream's labels hash to, or `None` if they exceed a limit.
    home_shard: Option<ShardId>,
    /// The previous record's time slice.
    slice: i64,
    /// The index in `open` of the chunk for the previous record's stream and time slice.
    chunk_index: Option<usize>,
    /// Reused for hashing the originals of changed records.
    scratch: Vec<u8>,
}

/// The chunk that is currently being written for a shard.
struct OpenChunk {
    shard: ShardId,
    chunk: LogsWriter,
    /// Number of earlier chunks of this request for the same shard.
    index: u64,
    /// Number of records added, including duplicates.
    records: u64,
}

impl std::fmt::Debug for OpenChunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenChunk")
            .field("shard", &self.shard)
            .field("records", &self.records)
            .finish_non_exhaustive()
    }
}

impl ChunkBuilders {
    /// Returns the total size of the open chunks in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.open.iter().map(|open| open.chunk.bytes()).sum()
    }

    fn is_last_stream(&self, stream: &[(&str, &str)]) -> bool {
        let mut rest = &*self.last_stream;
        let mut consume = |value: &str| {
            let Some((len, tail)) = rest.split_first_chunk::<4>() else { return false };
            let len = u32::from_le_bytes(*len) as usize;
            rest = tail.get(len..).unwrap_or_default();
            tail.get(..len) == Some(value.as_bytes())
        };
        stream.iter().all(|(name, value)| consume(name) && consume(value)) && rest.is_empty()
    }

    fn set_last_stream(&mut self, stream: &[(&str, &str)]) {
        self.last_stream.clear();
        self.last_stream.reserve(stream.iter().map(|(name, value)| name.len() + value.len() + 8).sum());

        let out = &mut Writer::new(&mut self.last_stream);
        for string in stream.iter().flat_map(|(name, value)| [name, value]) {
            out.raw(&(string.len() as u32).to_le_bytes());
            out.raw(string.as_bytes());
        }
    }
}

/// Returns the rejection reason if a stream's labels exceed a limit.
fn check_stream_limits(stream: &[(&str, &str)], limits: &TenantLimits) -> Option<String> {
    let describe_stream = || {
        let name = stream.iter().find(|(name, _)| *name == "service_name");
        format!("a stream of {:?}", truncate_for_message(name.map_or("", |(_, value)| value)))
    };
    check_label_limits(stream, limits, describe_stream)
}

/// Runs a decoder that writes to `sink`. Returns the decoder's result and rejections.
fn run_decoder<R>(
    sink: &mut dyn RecordSink,
    limit: usize,
    decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<R, Error>,
) -> Result<(R, Rejections), Error> {
    let mut budget = DecodeBudget::new(limit);
    // Use nanosecond precision: if two requests are identical and have no timestamps, only the arrival time
    // distinguishes the second from a retry.
    let now_ns = i64::try_from(since_epoch().as_nanos()).unwrap_or(i64::MAX);
    let mut collector = RecordCollector::new(sink, &mut budget, now_ns);
    let result = decode(&mut collector)?;
    Ok((result, collector.rejected))
}

impl ShardRouter {
    /// Sets the key for the hashes of what log rules remove. A router with log rules needs one.
    #[must_use]
    pub fn with_retry_key(self, retry_key: RetryKey) -> Self {
        Self { retry_key, ..self }
    }

    /// Runs `decode` with a collector that applies the log rules and routes each record immediately. `limit`
    /// is the maximum decoded size in bytes.
    pub fn add_records<R>(
        &mut self,
        identity: RecordIdentity,
        limit: usize,
        decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<R, Error>,
    ) -> Result<R, Error> {
        self.chunks.identity = identity;
        let (result, rejected) = match self.log_rules.clone() {
            None => run_decoder(self, limit, decode)?,
            Some((rules, tenant)) => {
                // A chunk can fill up and close before a rule changes a later record.
                let key = self.retry_key;
                self.chunks.identity = identity.concealed(key);

                let mut rule_sink = RuleSink::new(&rules, &tenant, self, limit);
                rule_sink.set_retry_key(key);
                let (result, mut rejected) = run_decoder(&mut rule_sink, limit, decode)?;
                rejected.add(rule_sink.take_rejected());
                let is_unchanged = rule_sink.is_request_unchanged();
                drop(rule_sink);

                // Such a request has nothing to conceal, so ingesters without the key can detect its retry too.
                if is_unchanged {
                    self.chunks.identity = identity;
                }
                (result, rejected)
            }
        };
        self.rejected().add(rejected);
        Ok(result)
    }

    /// Like [`ShardRouter::add_records`], for one of several groups of records in a request. Shards detect a repeated
    /// group regardless of its request and its ingester. Streams are therefore not spread.
    pub fn add_record_group(
        &mut self,
        identity: RecordIdentity,
        limit: usize,
        decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.spreader = None;
        self.add_records(identity, limit, decode)?;

        self.close_chunks();
        self.chunks = ChunkBuilders::default();
        Ok(())
    }

    /// Returns the index of the open chunk for a record, creating the chunk if needed. Returns `None` if the
    /// stream's labels exceed a limit.
    fn find_chunk(&mut self, stream: &[(&str, &str)], time_ns: i64) -> Option<usize> {
        let slice = if self.spreader.is_some() { time_slice(time_ns) } else { 0 };
        if !self.chunks.is_last_stream(stream) {
            self.chunks.set_last_stream(stream);
            let violation = check_stream_limits(stream, &self.limits);
            self.chunks.home_shard = match violation {
                Some(reason) => {
                    self.routed.over_limit.add_reason(reason);
                    None
                }
                None => Some(self.shard_resolver.series(stream)),
            };
            if let Some(spreader) = &mut self.spreader {
                spreader.set_stream(&self.chunks.last_stream);
            }
        } else if slice == self.chunks.slice {
            return self.chunks.chunk_index;
        }

        self.chunks.slice = slice;
        self.chunks.chunk_index = self.chunks.home_shard.map(|home_shard| {
            let shard = self
                .spreader
                .as_ref()
                .map_or(home_shard, |spreader| spreader.shard_for_slice(home_shard, slice));
            let open = &mut self.chunks.open;
            open.iter().position(|candidate| candidate.shard == shard).unwrap_or_else(|| {
                open.push(OpenChunk { shard, chunk: LogsWriter::new(), index: 0, records: 0 });
                open.len() - 1
            })
        });
        self.chunks.chunk_index
    }

    /// Compresses a chunk and adds it to its shard's batch.
    fn close_chunk(&mut self, OpenChunk { shard, mut chunk, index, records }: OpenChunk) {
        if records > 0 {
            if let Some(salt) = self.chunks.identity.salt(index) {
                chunk.salt_hashes(salt);
            }
            let chunk = chunk.finish();
            self.writer_for(shard, chunk.len()).push_log_chunk(&chunk);
            self.builders[self.last_builder].records += records;
        }
    }

    /// Closes all open chunks.
    pub(super) fn close_chunks(&mut self) {
        if let Some(spreader) = &mut self.spreader {
            spreader.finish_stream();
        }
        for open in std::mem::take(&mut self.chunks.open) {
            self.close_chunk(open);
        }
    }

    /// Adds a record to its chunk and returns whether it was accepted. `sent` is set if rules changed the record.
    fn route_record(
        &mut self,
        stream: &[(&str, &str)],
        row: &LogRow<'_>,
        sent: Option<SentRecord<'_>>,
    ) -> bool {
        let Some(chunk_index) = self.find_chunk(stream, row.time_ns) else {
            self.routed.over_limit.records += 1;
            return false;
        };

        let metadata_bytes: usize = row.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
        let bytes = row.line.len() + metadata_bytes;
        if bytes > MAX_RECORD_BYTES {
            let rejected = &mut self.routed.over_limit;
            rejected.records += 1;
            rejected.add_reason(format!(
                "log record has {bytes} bytes, which exceeds the limit of {MAX_RECORD_BYTES}"
            ));
            return false;
        }

        self.routed.items += 1;
        self.routed.records += 1;
        let open = &mut self.chunks.open[chunk_index];
        if let Some(spreader) = &mut self.spreader {
            spreader.count_record(bytes, self.chunks.home_shard != Some(open.shard));
        }

        if open.records > 0 && open.chunk.bytes() + bytes > MAX_CHUNK_BYTES {
            let next =
                OpenChunk { shard: open.shard, chunk: LogsWriter::new(), index: open.index + 1, records: 0 };
            let full = std::mem::replace(open, next);
            self.close_chunk(full);
        }

        let open = &mut self.chunks.open[chunk_index];
        match (self.chunks.identity, sent) {
            (RecordIdentity::Content, None) => open.chunk.push_distinct(stream, row),
            (RecordIdentity::Content, Some(sent)) => {
                let hash = hash_sent_record(sent, self.retry_key, &mut self.chunks.scratch);
                open.chunk.push_with_hash(stream, row, hash);
            }
            (RecordIdentity::Request(_) | RecordIdentity::Body(_), _) => open.chunk.push(stream, row),
        }
        open.records += 1;
        true
    }
}

impl RecordSink for ShardRouter {
    fn buffered_bytes(&self) -> usize {
        self.bytes()
    }

    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.route_record(stream, row, None)
    }

    fn push_changed(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>, sent: SentRecord<'_>) -> bool {
        self.route_record(stream, row, Some(sent))
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{BatchView, LogsChunk, Tenant};
    use tricord_routing::ShardResolver;

    use super::super::RoutedRequest;
    use super::*;

    const SHARDS: u32 = 8;

    fn route(limits: TenantLimits, work: impl FnOnce(&mut ShardRouter)) -> RoutedRequest {
        let mut router = ShardRouter::new(Tenant::default(), SHARDS, limits, 1 << 20);
        work(&mut router);
        router.finish()
    }

    fn row(line: &str, time_ns: i64) -> LogRow<'_> {
        LogRow { time_ns, line, metadata: &[("level", "info")] }
    }

    #[test]
    fn routes_each_stream_to_one_shard() {
        let pods: Vec<String> = (0..100).map(|index| format!("pod-{index}")).collect();
        let routed = route(TenantLimits::default(), |router| {
            for time in 0..3 {
                for pod in &pods {
                    router.push_record(&[("app", "a"), ("pod", pod)], &row("x", time));
                }
            }
        });
        assert_eq!((routed.items, routed.rounds.len()), (300, 1));
        let mut shard_resolver = ShardResolver::new(Tenant::default(), SHARDS);
        for shard_batch in &routed.rounds[0] {
            let shard_pods = pods
                .iter()
                .filter(|pod| shard_resolver.series(&[("app", "a"), ("pod", pod)]) == shard_batch.shard);
            assert_eq!(shard_batch.records, 3 * shard_pods.count() as u64);
            assert_eq!(BatchView::read(&shard_batch.batch).unwrap().logs.len(), 1);
        }
        assert!(routed.rounds[0].len() > 4);
    }

    #[test]
    fn splits_large_stream_into_chunks() {
        let long = "y".repeat(MAX_CHUNK_BYTES / 3);
        let routed = route(TenantLimits::default(), |router| {
            for time in 0..10 {
                router.push_record(&[("a", "b")], &row(&long, time));
            }
            router.push_record(&[("a", "b")], &row(&"z".repeat(MAX_RECORD_BYTES), 11));
        });
        let chunks =
            |shard_batch: &super::super::ShardBatch| BatchView::read(&shard_batch.batch).unwrap().logs.len();
        assert_eq!(routed.rounds.iter().flatten().map(chunks).sum::<usize>(), 5);
        assert_eq!((routed.items, routed.over_limit.records), (10, 1));
    }

    /// Routes `count` equal records and returns the row count and stream hash of each chunk.
    fn route_equal(identity: RecordIdentity, line: &str, count: usize) -> Vec<(u64, u64)> {
        let routed = route(TenantLimits::default(), |router| {
            router.chunks.identity = identity;
            for _ in 0..count {
                router.push_record(&[("a", "b")], &row(line, 1));
            }
        });
        let mut chunks = Vec::new();
        for shard_batch in routed.rounds.iter().flatten() {
            for chunk in BatchView::read(&shard_batch.batch).unwrap().logs {
                let chunk = LogsChunk::read(chunk.to_vec().into()).unwrap();
                chunks.extend(chunk.streams().iter().map(|stream| (stream.rows, stream.hash)));
            }
        }
        chunks
    }

    #[test]
    fn equal_records_are_merged_only_if_identified_by_content() {
        assert_eq!(route_equal(RecordIdentity::Content, "x", 40)[0].0, 1);
        assert_eq!(route_equal(RecordIdentity::from_body(b"one"), "x", 40)[0].0, 40);
    }

    #[test]
    fn only_the_same_request_has_the_same_hashes() {
        let chunks = |identity| route_equal(identity, "x", 1);
        assert_eq!(chunks(RecordIdentity::from_body(b"one")), chunks(RecordIdentity::from_body(b"one")));
        assert_ne!(chunks(RecordIdentity::from_body(b"one")), chunks(RecordIdentity::from_body(b"two")));
        assert_ne!(chunks(RecordIdentity::unique()), chunks(RecordIdentity::unique()));
    }

    #[test]
    fn equal_chunks_of_one_request_have_different_hashes() {
        let chunks = route_equal(RecordIdentity::from_body(b"one"), &"y".repeat(MAX_CHUNK_BYTES / 3), 4);
        assert!(matches!(chunks[..], [(2, first), (2, second)] if first != second), "{chunks:?}");
    }

    #[test]
    fn rejects_streams_that_exceed_label_limits() {
        let limits = TenantLimits { max_labels: 2, ..TenantLimits::default() };
        let value = "v".repeat(limits.max_label_value_bytes.as_usize() + 1);
        let routed = route(limits, |router| {
            let three_labels = [("a", "1"), ("b", "2"), ("service_name", "shop")];
            router.push_record(&three_labels, &row("x", 1));
            router.push_record(&three_labels, &row("x", 2));
            router.push_record(&three_labels[1..], &row("x", 3));
            router.push_record(&[("a", &value)], &row("x", 4));
        });
        assert_eq!((routed.items, routed.over_limit.records, routed.over_limit.reasons.len()), (1, 3, 2));
        assert!(
            routed.over_limit.reasons[0]
                .contains("a stream of \"shop\" has 3 labels, which exceeds the limit of 2;")
        );
    }

    #[test]
    fn distinguishes_streams_with_similar_labels() {
        let routed = route(TenantLimits::default(), |router| {
            for stream in [[("a", "bc")], [("ab", "c")], [("a", "b")]] {
                router.push_record(&stream, &row("x", 1));
                assert!(router.chunks.is_last_stream(&stream));
                assert!(
                    !router.chunks.is_last_stream(&[])
                        && !router.chunks.is_last_stream(&[stream[0], ("z", "z")])
                );
            }
        });
        assert_eq!(routed.items, 3);
    }
}
