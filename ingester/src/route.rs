//! Splits a request into per-shard batches that each fit into an RPC message.
//!
//! A decoder passes series to the router one at a time, and the router encodes each directly into its shard's
//! batch. There is no intermediate copy of the request.

mod identity;
mod logs;
mod receipts;
pub(crate) mod spread;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::{
    BatchWriter, Exemplar, MetricMetadata, Sample, SeriesData, ShardId, SpanRecord, Tenant, Value,
};
use tricord_routing::Sharder;

use crate::config::TenantLimits;
use crate::decode::{Decoded, Sink};
use crate::limits::misshapen;
use crate::log_rules::LogRules;
use crate::outcome::Rejected;
use spread::Spreading;

pub(crate) use identity::RecordIdentity;

/// Approximate maximum size of an encoded batch. The RPC message size limit is many times larger.
const PIECE_BYTES: usize = 4 << 20;
/// A shard's batch buffer starts with a fraction of the request size as its capacity, clamped to this minimum
/// and the maximum below.
const MIN_PART_BYTES: usize = 1 << 10;
const MAX_PART_BYTES: usize = 64 << 10;

/// An encoded batch for one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// The destination shard.
    pub shard: ShardId,
    /// The output of a [`BatchWriter`].
    pub batch: Bytes,
    /// Sorted indexes of the auxiliary series, such as histogram buckets, whose samples do not count as data
    /// points. See [`Sink::sides`].
    pub(crate) sides: Vec<u32>,
    /// Number of log records.
    pub(crate) records: u64,
    /// Number of series.
    pub(crate) series: u32,
}

impl Piece {
    /// Counts the rejected samples that belong to auxiliary series. `series_indexes` has the series index of
    /// each rejected sample.
    pub(crate) fn refused_sides(&self, refused: &[u32]) -> u64 {
        refused.iter().filter(|place| self.sides.binary_search(place).is_ok()).count() as u64
    }
}

/// The batches of a request, grouped into rounds with at most one batch per shard.
///
/// Rounds are sent sequentially, so that each shard receives its data in the client's order. Delta samples
/// depend on this order.
pub type Rounds = Vec<Vec<Piece>>;

/// A request that has been split by shard and is ready to forward.
#[derive(Debug, Default)]
pub struct Routed {
    /// The batches to send.
    pub rounds: Rounds,
    /// Total number of samples, spans and log records in the batches.
    pub items: u64,
    /// Number of spans.
    pub spans: u64,
    /// Number of log records.
    pub records: u64,
    /// Data rejected as invalid.
    pub invalid: Rejected,
    /// Data rejected because it exceeds a label limit or the record size limit.
    pub misshapen: Rejected,
    /// The tenant's limits at the time of routing, which also apply to forwarding.
    pub(crate) limits: TenantLimits,
}

impl Routed {
    /// Returns the total size of all batches in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.rounds.iter().flatten().map(|piece| piece.batch.len()).sum()
    }
}

/// Encodes the series, spans and log records of one request into per-shard batches.
#[derive(Debug)]
pub struct Router {
    sharder: Sharder,
    limits: TenantLimits,
    part_bytes: usize,
    parts: Vec<Part>,
    by_shard: BTreeMap<ShardId, usize>,
    /// Index of the most recently used builder. Consecutive series usually belong to the same shard.
    last: usize,
    /// Whether the next series is auxiliary, so that its samples do not count as data points.
    is_side: bool,
    metadata: Vec<(String, MetricMetadata)>,
    chunks: logs::Chunks,
    /// Set if high-volume log streams are spread over several shards.
    spreading: Option<Spreading>,
    /// The rules to apply to log records before routing. `None` if no rule applies to the tenant.
    log_rules: Option<(Arc<LogRules>, Tenant)>,
    routed: Routed,
}

/// The batch that is currently being written for a shard.
#[derive(Debug)]
struct Part {
    shard: ShardId,
    batch: BatchWriter,
    /// Number of series in the batch.
    series: u32,
    sides: Vec<u32>,
    records: u64,
    /// Number of this shard's finished batches, which is also the round of the current batch.
    closed: usize,
}

impl Part {
    /// Finishes the current batch and resets the builder.
    fn take(&mut self) -> Piece {
        Piece {
            shard: self.shard,
            batch: std::mem::take(&mut self.batch).finish().into(),
            sides: std::mem::take(&mut self.sides),
            records: std::mem::take(&mut self.records),
            series: std::mem::take(&mut self.series),
        }
    }
}

impl Router {
    /// Creates a router for a tenant's request. `shards` is the cluster's shard count, and `bytes` is the
    /// estimated encoded size of the request.
    #[must_use]
    pub fn new(tenant: Tenant, shards: u32, limits: TenantLimits, bytes: usize) -> Self {
        Self {
            sharder: Sharder::new(tenant, shards),
            limits,
            part_bytes: (bytes / 16).clamp(MIN_PART_BYTES, MAX_PART_BYTES),
            parts: Vec::new(),
            by_shard: BTreeMap::new(),
            last: 0,
            is_side: false,
            metadata: Vec::new(),
            chunks: logs::Chunks::default(),
            spreading: None,
            log_rules: None,
            routed: Routed::default(),
        }
    }

    /// Enables spreading of high-volume log streams if `spreader` is set.
    pub(crate) fn spreading(self, spreading: Option<Spreading>) -> Self {
        Self { spreading, ..self }
    }

    /// Applies `rules` to log records before routing, if any rule applies to `tenant`.
    #[must_use]
    pub(crate) fn with_log_rules(mut self, rules: Option<Arc<LogRules>>, tenant: &Tenant) -> Self {
        self.log_rules = rules.filter(|rules| rules.concern(tenant)).map(|rules| (rules, tenant.clone()));
        self
    }

    /// Adds a request that was fully decoded in memory.
    pub fn take(&mut self, decoded: Decoded) {
        let Decoded { batch, rejected } = decoded;
        self.routed.invalid.add(rejected);
        let mut pairs = Vec::new();
        for series in &batch.series {
            let data =
                SeriesData { samples: &series.samples, exemplars: &series.exemplars, delta: series.delta };
            pairs.clear();
            pairs.extend(series.labels.iter());
            self.place(&pairs, &data);
        }
        self.metadata.extend(batch.metadata);
        self.spans(&batch.spans);
    }

    fn spans(&mut self, spans: &[SpanRecord]) {
        self.routed.items += spans.len() as u64;
        self.routed.spans += spans.len() as u64;
        self.receipts(spans);
        let shards = spans.iter().map(|span| self.sharder.trace(&span.trace_id));
        let mut order: Vec<(ShardId, u32)> = shards.zip(0..).collect();
        order.sort_unstable();
        for of in order.chunk_by(|(a, _), (b, _)| a == b) {
            let (shard, mut bytes) = (of[0].0, 0);
            let mut waiting: Vec<&SpanRecord> = Vec::with_capacity(of.len());
            for (_, at) in of {
                let span = &spans[*at as usize];
                // Spans share their encoded resource and scope, so this overestimates the size, which only
                // makes batches smaller.
                let size = span.span.len() + span.resource.len().min(4096) + span.scope.len().min(4096) + 64;
                if bytes > 0 && bytes + size > PIECE_BYTES {
                    self.part(shard, std::mem::take(&mut bytes)).spans(&waiting);
                    waiting.clear();
                }
                bytes += size;
                waiting.push(span);
            }
            self.part(shard, bytes).spans(&waiting);
        }
    }

    /// Returns a shard's batch writer, first starting a new batch if `additional_bytes` would not fit into
    /// the current one.
    fn part(&mut self, shard: ShardId, more: usize) -> &mut BatchWriter {
        if self.parts.get(self.last).is_none_or(|part| part.shard != shard) {
            self.last = *self.by_shard.entry(shard).or_insert_with(|| {
                let batch = BatchWriter::with_capacity(self.part_bytes);
                self.parts.push(Part { shard, batch, series: 0, sides: Vec::new(), records: 0, closed: 0 });
                self.parts.len() - 1
            });
        }
        let part = &mut self.parts[self.last];
        if !part.batch.is_empty() && part.batch.len() + more > PIECE_BYTES {
            let round = part.closed;
            put(&mut self.routed.rounds, round, part.take());
            part.closed = round + 1;
        }
        &mut part.batch
    }

    /// Like [`Self::writer_for`], but also counts the series that the caller is about to write.
    fn part_of_series(&mut self, shard: ShardId, more: usize) -> &mut BatchWriter {
        self.part(shard, more);
        let part = &mut self.parts[self.last];
        if self.is_side {
            part.sides.push(part.series);
        }
        part.series += 1;
        &mut part.batch
    }

    /// Splits a series over several batches and returns its label fingerprint.
    fn giant(
        &mut self,
        shard: ShardId,
        labels: &[(&str, &str)],
        label_bytes: usize,
        data: &SeriesData<'_>,
    ) -> u128 {
        let (mut rest, mut exemplars, mut fingerprint) = (data.samples, data.exemplars, 0);
        while !rest.is_empty() || !exemplars.is_empty() {
            let mut size = label_bytes + exemplar_bytes(exemplars);
            let too_much = |sample: &Sample| {
                size += sample_bytes(sample);
                size > PIECE_BYTES
            };
            // Write at least one sample, even if it exceeds the target size.
            let count = rest.iter().position(too_much).unwrap_or(rest.len()).max(1).min(rest.len());
            let (samples, later) = rest.split_at(count);
            fingerprint = self
                .part_of_series(shard, PIECE_BYTES)
                .series(labels.iter().copied(), &SeriesData { samples, exemplars, delta: data.delta });
            (rest, exemplars) = (later, &[]);
        }
        fingerprint
    }

    /// Returns the encoded size in bytes of the data added so far, excluding metric metadata.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let parts = self.parts.iter().map(|part| part.batch.len()).sum::<usize>();
        self.routed.bytes() + parts + self.chunks.bytes()
    }

    /// Finishes all batches and returns the routed request.
    #[must_use]
    pub fn finish(mut self) -> Routed {
        self.close_chunks();
        if !self.metadata.is_empty() {
            // Metadata can be stored on any shard, because queries merge it from all shards. Use a shard that
            // the request already writes to, which avoids an additional fsync.
            let first = self.parts.first().map(|part| part.shard);
            let shard = first.unwrap_or_else(|| self.sharder.series(&[]));
            for (family, metadata) in std::mem::take(&mut self.metadata) {
                let size = family.len() + metadata.help.len() + metadata.unit.len() + 8;
                self.part(shard, size).metadata(&family, &metadata);
            }
        }
        for mut part in self.parts {
            put(&mut self.routed.rounds, part.closed, part.take());
        }
        for round in &mut self.routed.rounds {
            round.sort_unstable_by_key(|piece| piece.shard);
        }
        Routed { limits: self.limits, ..self.routed }
    }
}

impl Router {
    /// Adds a series and returns its fingerprint and shard, or `None` if its labels exceed a limit.
    pub(crate) fn place(
        &mut self,
        labels: &[(&str, &str)],
        data: &SeriesData<'_>,
    ) -> Option<(u128, ShardId)> {
        tricord_runtime::fair_scheduler::maybe_yield();
        if let Some(reason) = misshapen(labels, &self.limits) {
            let rejected = &mut self.routed.misshapen;
            rejected.samples += if self.is_side { 0 } else { data.samples.len() as u64 };
            rejected.exemplars += data.exemplars.len() as u64;
            rejected.reason(reason);
            return None;
        }
        self.routed.items += data.samples.len() as u64;
        let shard = self.sharder.series(labels);
        let label_bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
        let size = label_bytes + data_bytes(data);
        let fingerprint = if size > PIECE_BYTES {
            self.giant(shard, labels, label_bytes, data)
        } else {
            self.part_of_series(shard, size).series(labels.iter().copied(), data)
        };
        Some((fingerprint, shard))
    }

    /// Adds a series whose fingerprint and shard were found in the label cache. If `wire_labels` is `None`,
    /// the batch omits the labels.
    ///
    /// Returns `false`, without adding the series, if it is too large for one batch.
    #[inline]
    pub(crate) fn place_known(
        &mut self,
        fingerprint: u128,
        shard: ShardId,
        sent: Option<&[u8]>,
        data: &SeriesData<'_>,
    ) -> bool {
        let size = sent.map_or(0, <[u8]>::len) + data_bytes(data);
        if size > PIECE_BYTES {
            return false;
        }
        self.routed.items += data.samples.len() as u64;
        let part = self.part_of_series(shard, size);
        match sent {
            Some(sent) => part.sent_series(fingerprint, sent, data),
            None => part.known_series(fingerprint, data),
        }
        true
    }
}

impl Sink for Router {
    fn series(&mut self, labels: &[(&str, &str)], _sent: Option<&[u8]>, data: &SeriesData<'_>) {
        self.place(labels, data);
    }

    fn sides(&mut self, follow: bool) {
        self.is_side = follow;
    }

    fn metadata(&mut self, family: String, metadata: MetricMetadata) {
        self.metadata.push((family, metadata));
    }

    fn rejected(&mut self) -> &mut Rejected {
        &mut self.routed.invalid
    }
}

fn put(rounds: &mut Rounds, round: usize, piece: Piece) {
    if rounds.len() <= round {
        rounds.resize_with(round + 1, Vec::new);
    }
    rounds[round].push(piece);
}

/// Returns an upper bound for a sample's encoded size.
fn sample_bytes(sample: &Sample) -> usize {
    match &sample.value {
        Value::Float(_) => 29,
        Value::Histogram(histogram) => {
            let buckets = histogram.positive_buckets.len() + histogram.negative_buckets.len();
            let spans = histogram.positive_spans.len() + histogram.negative_spans.len();
            80 + 8 * (buckets + histogram.custom_values.len()) + 10 * spans
        }
    }
}

fn data_bytes(data: &SeriesData<'_>) -> usize {
    data.samples.iter().map(sample_bytes).sum::<usize>() + exemplar_bytes(data.exemplars)
}

fn exemplar_bytes(exemplars: &[Exemplar]) -> usize {
    let labels = |exemplar: &Exemplar| -> usize {
        exemplar.labels.iter().map(|(name, value)| name.len() + value.len() + 4).sum()
    };
    exemplars.iter().map(|exemplar| labels(exemplar) + 20).sum()
}

#[cfg(test)]
mod tests {
    use tricord_model::{Batch, Labels, MetricMetadata, SeriesBatch, TraceId};
    use tricord_routing::{series_shard, trace_shard};

    use super::*;

    fn series(instance: &str, samples: usize) -> SeriesBatch {
        SeriesBatch {
            labels: Labels::from_pairs([("__name__", "up"), ("job", "j"), ("instance", instance)]),
            samples: (0..samples).map(|i| Sample::float(i as i64, i as f64)).collect(),
            ..SeriesBatch::default()
        }
    }

    fn route(batch: Batch, shards: u32) -> Routed {
        let mut router = Router::new(Tenant::default(), shards, TenantLimits::default(), 1 << 20);
        router.take(Decoded { batch, ..Decoded::default() });
        router.finish()
    }

    #[test]
    fn everything_lands_on_the_shard_of_the_rule() {
        let tenant = Tenant::default();
        let span = |id| SpanRecord {
            trace_id: TraceId([id; 16]),
            span_id: [id; 8],
            start_ns: 1,
            end_ns: 2,
            resource: Bytes::new(),
            resource_schema_url: String::new(),
            scope: Bytes::new(),
            scope_schema_url: String::new(),
            span: Bytes::from_static(b"s"),
        };
        let batch = Batch {
            series: (0..100).map(|i| series(&i.to_string(), 2)).collect(),
            metadata: vec![("up".into(), MetricMetadata::default())],
            spans: (1..50).map(span).collect(),
        };
        let routed = route(batch, 16);
        assert_eq!((routed.rounds.len(), routed.items), (1, 249));
        let (mut samples, mut spans, mut metadata) = (0, 0, 0);
        for piece in &routed.rounds[0] {
            let batch = Batch::decode(&piece.batch).unwrap();
            assert!(batch.series.iter().all(|s| series_shard(&tenant, &s.labels, 16) == piece.shard));
            assert!(batch.spans.iter().all(|s| trace_shard(&tenant, &s.trace_id, 16) == piece.shard));
            samples += batch.samples();
            spans += batch.spans.len();
            metadata += batch.metadata.len();
        }
        assert_eq!((samples, spans, metadata), (200, 49, 1));
        assert!(routed.rounds[0].len() > 10);
        assert!(routed.rounds[0].is_sorted_by_key(|piece| piece.shard));
    }

    #[test]
    fn a_giant_series_goes_in_order_and_in_pieces() {
        let given = 500_000;
        let batch = Batch { series: vec![series("a", 3), series("a", given)], ..Batch::default() };
        let routed = route(batch, 4);
        assert!(routed.rounds.len() > 2);
        let pieces = routed.rounds.iter().flat_map(|round| {
            assert_eq!(round.len(), 1);
            assert!(round[0].batch.len() <= PIECE_BYTES + 1024);
            Batch::decode(&round[0].batch).unwrap().series
        });
        let times: Vec<i64> = pieces.flat_map(|series| series.samples).map(|sample| sample.t_ms).collect();
        assert_eq!(times, (0..3).chain(0..given as i64).collect::<Vec<_>>());
    }

    #[test]
    fn metadata_alone_finds_a_shard() {
        let batch = Batch { metadata: vec![("up".into(), MetricMetadata::default())], ..Batch::default() };
        let routed = route(batch, 4);
        assert_eq!(Batch::decode(&routed.rounds[0][0].batch).unwrap().metadata.len(), 1);
    }

    #[test]
    fn misshapen_series_are_taken_out() {
        let named = |pairs: &[(&str, &str)]| SeriesBatch {
            labels: Labels::from_pairs(pairs.iter().copied()),
            samples: vec![Sample::float(1, 1.0)],
            ..SeriesBatch::default()
        };
        let many: Vec<(String, String)> = (0..256).map(|i| (format!("l{i}"), "v".to_owned())).collect();
        let mut many: Vec<(&str, &str)> = many.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
        many.push(("__name__", "wide"));
        let (long_name, long_value) = ("n".repeat(1025), "v".repeat(65_537));
        let series = vec![
            named(&[("__name__", "up")]),
            named(&many),
            named(&[("__name__", "up"), (&long_name, "v")]),
            named(&[("__name__", "up"), ("l", &long_value)]),
        ];
        let routed = route(Batch { series, ..Batch::default() }, 4);
        assert_eq!((routed.items, routed.misshapen.samples, routed.misshapen.reasons.len()), (1, 3, 3));
        assert_eq!(Batch::decode(&routed.rounds[0][0].batch).unwrap().series.len(), 1);
    }
}
