//! Routes log records. The records for each shard are collected into chunks, which are compressed and added
//! to the shard's batches.

use tricord_model::codec::Writer;
use tricord_model::{LogRow, LogsWriter, ShardId};
use tricord_runtime::since_epoch;

use super::spread::slice_of;
use super::{RecordIdentity, Router};
use crate::config::TenantLimits;
use crate::decode::labels::short;
use crate::decode::logs::{Recorder, Records};
use crate::decode::{Allowance, Sink};
use crate::error::Error;
use crate::limits::misshapen_label;
use crate::log_rules::Ruled;
use crate::outcome::Rejected;

/// A new chunk is started when a record would make the uncompressed size exceed this limit.
const CHUNK_BYTES: usize = 4 << 20;
/// A record cannot be split, so it must fit into one RPC message.
const MAX_RECORD_BYTES: usize = 8 << 20;

/// The open chunks of a request, at most one per shard.
#[derive(Debug, Default)]
pub(super) struct Chunks {
    open: Vec<Open>,
    identity: RecordIdentity,
    /// The previous record's stream labels as length-prefixed strings. Consecutive records usually share a
    /// stream.
    last: Vec<u8>,
    /// The shard that the previous stream's labels hash to, or `None` if they exceed a limit.
    own: Option<ShardId>,
    /// The previous record's time slice. `chunk_index` is the position in `open` of the chunk for that stream
    /// and slice.
    slice: i64,
    place: Option<usize>,
}

/// The chunk that is currently being written for a shard.
struct Open {
    shard: ShardId,
    chunk: LogsWriter,
    /// Number of earlier chunks of this request for the same shard.
    index: u64,
    /// Number of records added, including duplicates.
    records: u64,
}

impl std::fmt::Debug for Open {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Open")
            .field("shard", &self.shard)
            .field("records", &self.records)
            .finish_non_exhaustive()
    }
}

impl Chunks {
    /// Returns the total size of the open chunks in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.open.iter().map(|open| open.chunk.bytes()).sum()
    }

    fn is_last(&self, stream: &[(&str, &str)]) -> bool {
        let mut rest = &*self.last;
        let mut is_next = |text: &str| {
            let Some((len, behind)) = rest.split_first_chunk::<4>() else { return false };
            let len = u32::from_le_bytes(*len) as usize;
            rest = behind.get(len..).unwrap_or_default();
            behind.get(..len) == Some(text.as_bytes())
        };
        stream.iter().all(|(name, value)| is_next(name) && is_next(value)) && rest.is_empty()
    }

    fn remember(&mut self, stream: &[(&str, &str)]) {
        self.last.clear();
        let out = &mut Writer::new(&mut self.last);
        for text in stream.iter().flat_map(|(name, value)| [name, value]) {
            out.raw(&(text.len() as u32).to_le_bytes());
            out.raw(text.as_bytes());
        }
    }
}

/// Returns the rejection reason if a stream's labels exceed a limit.
fn misshapen_stream(stream: &[(&str, &str)], limits: &TenantLimits) -> Option<String> {
    let name = || {
        let name = stream.iter().find(|(name, _)| *name == "service_name");
        format!("a stream of {:?}", short(name.map_or("", |(_, value)| value)))
    };
    if stream.len() > limits.max_labels {
        let (count, allowed) = (stream.len(), limits.max_labels);
        return Some(format!(
            "{} has {count} labels, {allowed} are allowed (max_labels of `tricord tenant limits`)",
            name()
        ));
    }
    misshapen_label(stream, limits, name)
}

/// Runs a decoder that writes to `sink`. Returns the decoder's result and rejections.
fn record<R>(
    sink: &mut dyn Records,
    limit: usize,
    decode: impl FnOnce(&mut Recorder<'_>) -> Result<R, Error>,
) -> Result<(R, Rejected), Error> {
    let mut allowance = Allowance::new(limit);
    // Full precision: for equal requests without timestamps, only the arrival time shows that they are not
    // retries.
    let now_ns = i64::try_from(since_epoch().as_nanos()).unwrap_or(i64::MAX);
    let mut recorder = Recorder::new(sink, &mut allowance, now_ns);
    let result = decode(&mut recorder)?;
    Ok((result, recorder.rejected))
}

impl Router {
    /// Runs `decode` with a recorder that applies the log rules and routes each record immediately. `limit`
    /// is the maximum decoded size in bytes.
    pub(crate) fn records<R>(
        &mut self,
        identity: RecordIdentity,
        limit: usize,
        decode: impl FnOnce(&mut Recorder<'_>) -> Result<R, Error>,
    ) -> Result<R, Error> {
        self.chunks.identity = identity;
        let (result, rejected) = match self.log_rules.clone() {
            None => record(self, limit, decode)?,
            Some((rules, tenant)) => {
                let mut ruled = Ruled::new(&rules, &tenant, self, limit);
                let (result, mut rejected) = record(&mut ruled, limit, decode)?;
                rejected.add(ruled.take_rejected());
                (result, rejected)
            }
        };
        self.rejected().add(rejected);
        Ok(result)
    }

    /// Returns the index of the open chunk for a record, creating the chunk if needed. Returns `None` if the
    /// stream's labels exceed a limit.
    fn place_of_record(&mut self, stream: &[(&str, &str)], time_ns: i64) -> Option<usize> {
        let slice = if self.spreading.is_some() { slice_of(time_ns) } else { 0 };
        if !self.chunks.is_last(stream) {
            self.chunks.remember(stream);
            let misshapen = misshapen_stream(stream, &self.limits);
            self.chunks.own = match misshapen {
                Some(reason) => {
                    self.routed.misshapen.reason(reason);
                    None
                }
                None => Some(self.sharder.series(stream)),
            };
            if let Some(spreading) = &mut self.spreading {
                spreading.set_stream(&self.chunks.last);
            }
        } else if slice == self.chunks.slice {
            return self.chunks.place;
        }
        self.chunks.slice = slice;
        self.chunks.place = self.chunks.own.map(|own| {
            let shard = self.spreading.as_ref().map_or(own, |spreading| spreading.shard(own, slice));
            let open = &mut self.chunks.open;
            open.iter().position(|known| known.shard == shard).unwrap_or_else(|| {
                open.push(Open { shard, chunk: LogsWriter::new(), index: 0, records: 0 });
                open.len() - 1
            })
        });
        self.chunks.place
    }

    /// Compresses a chunk and adds it to its shard's batch.
    fn close_chunk(&mut self, Open { shard, mut chunk, index, records }: Open) {
        if records > 0 {
            if let Some(salt) = self.chunks.identity.salt(index) {
                chunk.salt_hashes(salt);
            }
            let chunk = chunk.finish();
            self.part(shard, chunk.len()).logs(&chunk);
            self.parts[self.last].records += records;
        }
    }

    /// Closes all open chunks.
    pub(super) fn close_chunks(&mut self) {
        if let Some(spreading) = &mut self.spreading {
            spreading.finish_stream();
        }
        for open in std::mem::take(&mut self.chunks.open) {
            self.close_chunk(open);
        }
    }
}

impl Records for Router {
    fn buffered_bytes(&self) -> usize {
        self.bytes()
    }

    fn record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        let Some(place) = self.place_of_record(stream, row.time_ns) else {
            self.routed.misshapen.records += 1;
            return false;
        };
        let metadata: usize = row.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
        let bytes = row.line.len() + metadata;
        if bytes > MAX_RECORD_BYTES {
            let rejected = &mut self.routed.misshapen;
            rejected.records += 1;
            rejected.reason(format!("a record has {bytes} bytes, {MAX_RECORD_BYTES} are allowed"));
            return false;
        }
        self.routed.items += 1;
        self.routed.records += 1;
        let open = &mut self.chunks.open[place];
        if let Some(spreading) = &mut self.spreading {
            spreading.add(bytes, self.chunks.own != Some(open.shard));
        }
        if open.records > 0 && open.chunk.bytes() + bytes > CHUNK_BYTES {
            let next =
                Open { shard: open.shard, chunk: LogsWriter::new(), index: open.index + 1, records: 0 };
            let full = std::mem::replace(open, next);
            self.close_chunk(full);
        }
        let open = &mut self.chunks.open[place];
        match self.chunks.identity {
            RecordIdentity::Content => open.chunk.push_distinct(stream, row),
            RecordIdentity::Request(_) => open.chunk.push(stream, row),
        }
        open.records += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{BatchView, LogsChunk, Tenant};
    use tricord_routing::Sharder;

    use super::super::Routed;
    use super::*;

    const SHARDS: u32 = 8;

    fn route(limits: TenantLimits, work: impl FnOnce(&mut Router)) -> Routed {
        let mut router = Router::new(Tenant::default(), SHARDS, limits, 1 << 20);
        work(&mut router);
        router.finish()
    }

    fn row(line: &str, time_ns: i64) -> LogRow<'_> {
        LogRow { time_ns, line, metadata: &[("level", "info")] }
    }

    #[test]
    fn a_stream_lies_whole_on_the_shard_of_its_labels() {
        let pods: Vec<String> = (0..100).map(|at| format!("pod-{at}")).collect();
        let routed = route(TenantLimits::default(), |router| {
            for time in 0..3 {
                for pod in &pods {
                    router.record(&[("app", "a"), ("pod", pod)], &row("x", time));
                }
            }
        });
        assert_eq!((routed.items, routed.rounds.len()), (300, 1));
        let mut sharder = Sharder::new(Tenant::default(), SHARDS);
        for piece in &routed.rounds[0] {
            let here = pods.iter().filter(|pod| sharder.series(&[("app", "a"), ("pod", pod)]) == piece.shard);
            assert_eq!(piece.records, 3 * here.count() as u64);
            assert_eq!(BatchView::read(&piece.batch).unwrap().logs.len(), 1);
        }
        assert!(routed.rounds[0].len() > 4);
    }

    #[test]
    fn much_text_goes_in_several_chunks() {
        let long = "y".repeat(CHUNK_BYTES / 3);
        let routed = route(TenantLimits::default(), |router| {
            for time in 0..10 {
                router.record(&[("a", "b")], &row(&long, time));
            }
            router.record(&[("a", "b")], &row(&"z".repeat(MAX_RECORD_BYTES), 11));
        });
        let chunks = |piece: &super::super::Piece| BatchView::read(&piece.batch).unwrap().logs.len();
        assert_eq!(routed.rounds.iter().flatten().map(chunks).sum::<usize>(), 5);
        assert_eq!((routed.items, routed.misshapen.records), (10, 1));
    }

    /// Routes `count` equal records and returns the row count and stream hash of each chunk.
    fn route_equal(identity: RecordIdentity, line: &str, count: usize) -> Vec<(u64, u64)> {
        let routed = route(TenantLimits::default(), |router| {
            router.chunks.identity = identity;
            for _ in 0..count {
                router.record(&[("a", "b")], &row(line, 1));
            }
        });
        let mut chunks = Vec::new();
        for piece in routed.rounds.iter().flatten() {
            for chunk in BatchView::read(&piece.batch).unwrap().logs {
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
        let chunks = route_equal(RecordIdentity::from_body(b"one"), &"y".repeat(CHUNK_BYTES / 3), 4);
        assert!(matches!(chunks[..], [(2, first), (2, second)] if first != second), "{chunks:?}");
    }

    #[test]
    fn streams_beyond_a_limit_are_refused_whole() {
        let limits = TenantLimits { max_labels: 2, ..TenantLimits::default() };
        let value = "v".repeat(limits.max_label_value_bytes.as_usize() + 1);
        let routed = route(limits, |router| {
            let three = [("a", "1"), ("b", "2"), ("service_name", "shop")];
            router.record(&three, &row("x", 1));
            router.record(&three, &row("x", 2));
            router.record(&three[1..], &row("x", 3));
            router.record(&[("a", &value)], &row("x", 4));
        });
        assert_eq!((routed.items, routed.misshapen.records, routed.misshapen.reasons.len()), (1, 3, 2));
        assert!(routed.misshapen.reasons[0].contains("a stream of \"shop\" has 3 labels, 2 are allowed"));
    }

    #[test]
    fn labels_that_only_look_alike_are_two_streams() {
        let routed = route(TenantLimits::default(), |router| {
            for stream in [[("a", "bc")], [("ab", "c")], [("a", "b")]] {
                router.record(&stream, &row("x", 1));
                assert!(router.chunks.is_last(&stream));
                assert!(!router.chunks.is_last(&[]) && !router.chunks.is_last(&[stream[0], ("z", "z")]));
            }
        });
        assert_eq!(routed.items, 3);
    }
}
