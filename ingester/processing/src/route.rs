//! Splits a request into per-shard batches that each fit into an RPC message.
//!
//! A decoder passes series to the router one at a time, and the router encodes each directly into its shard's
//! batch. There is no intermediate copy of the request.

mod exemplars;
mod identity;
mod logs;
mod profiles;
mod series;
mod span_links;
pub mod stream_spreading;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::{
    BatchWriter, MetricMetadata, Origin, OriginWriter, SeriesData, ShardId, SpanRecord, Tenant,
};
use tricord_relabel::WriteRules;
use tricord_routing::ShardResolver;

use crate::config::TenantLimits;
use crate::decode::{DecodedRequest, SeriesSink};
use crate::log_rules::{LogRules, MaskSignal, RetryKey, SignalMasks};
use crate::outcome::Rejections;
use crate::write_rules::{RelabelCounts, RequestRules};
use stream_spreading::RequestSpreader;

pub use identity::RecordIdentity;
pub use series::SeriesRoute;

/// Approximate maximum size of an encoded batch. The RPC message size limit is many times larger.
const TARGET_BATCH_BYTES: usize = 4 << 20;
/// Bounds for the initial capacity of a shard's batch buffer, which is a fraction of the request size.
const MIN_INITIAL_CAPACITY_BYTES: usize = 1 << 10;
const MAX_INITIAL_CAPACITY_BYTES: usize = 64 << 10;

/// An encoded batch for one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardBatch {
    /// The destination shard.
    pub shard: ShardId,
    /// The output of a [`BatchWriter`].
    pub batch: Bytes,
    /// Sorted indexes of the auxiliary series, such as histogram buckets, whose samples do not count as data
    /// points. See [`SeriesSink::set_auxiliary`].
    pub(crate) auxiliary_series: Vec<u32>,
    /// See [`tricord_model::BatchView::origins`].
    pub origins: Bytes,
    /// Set by the scraper if the batch has the staleness markers of a removed target. A sample in this inclusive
    /// range of milliseconds cancels the marker of its series.
    pub continuation: Option<(i64, i64)>,
    /// Number of log records.
    pub records: u64,
    /// Number of profiles.
    pub profiles: u64,
    /// Number of series.
    pub series: u32,
}

impl ShardBatch {
    /// Counts the rejected samples that belong to auxiliary series. `series_indexes` has the series index of
    /// each rejected sample.
    pub fn count_auxiliary(&self, series_indexes: &[u32]) -> u64 {
        series_indexes.iter().filter(|index| self.auxiliary_series.binary_search(index).is_ok()).count()
            as u64
    }
}

/// The batches of a request, grouped into rounds with at most one batch per shard.
///
/// Rounds are sent sequentially, so that each shard receives its data in the client's order. Delta samples
/// depend on this order.
pub type BatchRounds = Vec<Vec<ShardBatch>>;

/// A request that has been split by shard and is ready to forward.
#[derive(Debug, Default)]
pub struct RoutedRequest {
    /// The batches to send.
    pub rounds: BatchRounds,
    /// Total number of samples, spans, log records and profiles in the batches.
    pub items: u64,
    /// Number of spans.
    pub spans: u64,
    /// Number of log records.
    pub records: u64,
    /// Number of profiles.
    pub profiles: u64,
    /// Data rejected as invalid.
    pub invalid: Rejections,
    /// Data rejected because it exceeds a label limit or the record size limit.
    pub over_limit: Rejections,
    /// The tenant's limits at the time of routing, which also apply to forwarding.
    pub limits: TenantLimits,
    /// The data that write relabeling discarded.
    pub relabeled: RelabelCounts,
    /// The revision of the write relabeling rules that were applied, or 0 if there were none.
    pub rules_revision: u64,
}

impl RoutedRequest {
    /// Returns the total size of all batches in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.rounds.iter().flatten().map(|shard_batch| shard_batch.batch.len()).sum()
    }
}

/// Encodes the series, spans, log records and profiles of one request into per-shard batches.
#[derive(Debug)]
pub struct ShardRouter {
    tenant: Tenant,
    shard_count: u32,
    shard_resolver: ShardResolver,
    limits: TenantLimits,
    initial_capacity_bytes: usize,
    builders: Vec<ShardBatchBuilder>,
    builder_by_shard: BTreeMap<ShardId, usize>,
    /// Index of the most recently used builder. Consecutive series usually belong to the same shard.
    last_builder: usize,
    /// Whether the next series is auxiliary, so that its samples do not count as data points.
    is_auxiliary: bool,
    /// The origin of the next series.
    origin: Origin,
    ignores_resource_origins: bool,
    metadata: Vec<(String, MetricMetadata)>,
    chunks: logs::ChunkBuilders,
    /// Set if high-volume log streams are spread over several shards.
    spreader: Option<RequestSpreader>,
    /// The rules to apply to log records before routing. `None` if no rule applies to the tenant.
    log_rules: Option<(Arc<LogRules>, Tenant)>,
    retry_key: RetryKey,
    /// The tenant's write relabeling rules, if it has any.
    write_rules: Option<RequestRules>,
    span_masks: Option<SignalMasks>,
    exemplar_masks: Option<SignalMasks>,
    routed: RoutedRequest,
}

/// The batch that is currently being written for a shard.
#[derive(Debug)]
struct ShardBatchBuilder {
    shard: ShardId,
    batch: BatchWriter,
    /// Number of series in the batch.
    series: u32,
    auxiliary_series: Vec<u32>,
    origins: OriginWriter,
    records: u64,
    profiles: u64,
    /// Number of this shard's finished batches, which is also the round of the current batch.
    finished_batches: usize,
}

impl ShardBatchBuilder {
    /// Finishes the current batch and resets the builder.
    fn take_batch(&mut self) -> ShardBatch {
        ShardBatch {
            shard: self.shard,
            batch: std::mem::take(&mut self.batch).finish().into(),
            auxiliary_series: std::mem::take(&mut self.auxiliary_series),
            origins: std::mem::take(&mut self.origins).finish().into(),
            continuation: None,
            records: std::mem::take(&mut self.records),
            profiles: std::mem::take(&mut self.profiles),
            series: std::mem::take(&mut self.series),
        }
    }
}

impl ShardRouter {
    /// Creates a router for a tenant's request. `shards` is the cluster's shard count, and `bytes` is the
    /// estimated encoded size of the request.
    #[must_use]
    pub fn new(tenant: Tenant, shards: u32, limits: TenantLimits, bytes: usize) -> Self {
        Self {
            shard_resolver: ShardResolver::new(tenant.clone(), shards),
            tenant,
            shard_count: shards,
            limits,
            initial_capacity_bytes: (bytes / 16)
                .clamp(MIN_INITIAL_CAPACITY_BYTES, MAX_INITIAL_CAPACITY_BYTES),
            builders: Vec::new(),
            builder_by_shard: BTreeMap::new(),
            last_builder: 0,
            is_auxiliary: false,
            origin: Origin::NONE,
            ignores_resource_origins: false,
            metadata: Vec::new(),
            chunks: logs::ChunkBuilders::default(),
            spreader: None,
            log_rules: None,
            retry_key: RetryKey::default(),
            write_rules: None,
            span_masks: None,
            exemplar_masks: None,
            routed: RoutedRequest::default(),
        }
    }

    /// Enables spreading of high-volume log streams if `spreader` is set.
    pub fn with_spreader(self, spreader: Option<RequestSpreader>) -> Self {
        Self { spreader, ..self }
    }

    /// Applies `rules` to log records, spans and exemplars before routing, if any rule applies to `tenant`.
    #[must_use]
    pub fn with_log_rules(mut self, rules: Option<Arc<LogRules>>, tenant: &Tenant) -> Self {
        if let Some(rules) = &rules {
            self.span_masks = SignalMasks::new(rules, tenant, MaskSignal::Spans);
            self.exemplar_masks = SignalMasks::new(rules, tenant, MaskSignal::Exemplars);
        }
        self.log_rules = rules.filter(|rules| rules.applies_to(tenant)).map(|rules| (rules, tenant.clone()));
        self
    }

    /// Applies `rules` to series before limits and routing.
    #[must_use]
    pub fn with_write_rules(mut self, rules: Option<RequestRules>) -> Self {
        self.routed.rules_revision = rules.as_ref().map_or(0, |rules| rules.revision);
        self.write_rules = rules;
        self
    }

    /// Returns the revision of the write relabeling rules, or 0 without rules. A cached [`SeriesRoute`] is
    /// valid for one revision.
    pub fn rules_revision(&self) -> u64 {
        self.routed.rules_revision
    }

    /// Returns the write relabeling rules that the router applies.
    pub fn write_rules(&self) -> Option<Arc<WriteRules>> {
        self.write_rules.as_ref().map(|request| request.rules.clone())
    }

    /// Treats all resources as equal, so that series collide only because of their scopes, metrics and attributes.
    pub fn ignore_resource_origins(&mut self) {
        self.ignores_resource_origins = true;
    }

    /// Discards the series and metadata that have been added.
    pub fn clear(&mut self) {
        self.builders.clear();
        self.builder_by_shard.clear();
        self.metadata.clear();
        self.write_rules.iter_mut().for_each(RequestRules::clear);
        self.routed = RoutedRequest { rules_revision: self.rules_revision(), ..RoutedRequest::default() };
    }

    /// Adds a request that was fully decoded in memory.
    pub fn add_decoded(&mut self, decoded: DecodedRequest) {
        let DecodedRequest { mut batch, mut rejected } = decoded;
        if let Some(masks) = &mut self.span_masks {
            masks.mask_spans(&mut batch.spans, &mut rejected);
        }
        self.routed.invalid.add(rejected);
        let mut pairs = Vec::new();
        for series in &batch.series {
            let data =
                SeriesData { samples: &series.samples, exemplars: &series.exemplars, delta: series.delta };
            pairs.clear();
            pairs.extend(series.labels.iter());
            self.add_series(&pairs, &data);
        }
        self.metadata.extend(batch.metadata);
        self.add_spans(&batch.spans);
    }

    fn add_spans(&mut self, spans: &[SpanRecord]) {
        self.routed.items += spans.len() as u64;
        self.routed.spans += spans.len() as u64;
        self.add_receipts(spans);

        let shards = spans.iter().map(|span| self.shard_resolver.trace(&span.trace_id));
        let mut order: Vec<(ShardId, u32)> = shards.zip(0..).collect();
        order.sort_unstable();

        for shard_spans in order.chunk_by(|(a, _), (b, _)| a == b) {
            let shard = shard_spans[0].0;
            let mut bytes = 0;
            let mut pending: Vec<&SpanRecord> = Vec::with_capacity(shard_spans.len());
            for (_, index) in shard_spans {
                let span = &spans[*index as usize];
                // Spans share their encoded resource and scope, so this overestimates the size, which only
                // makes batches smaller.
                let size = span.span.len() + span.resource.len().min(4096) + span.scope.len().min(4096) + 64;
                if bytes > 0 && bytes + size > TARGET_BATCH_BYTES {
                    self.writer_for(shard, std::mem::take(&mut bytes)).push_spans(&pending);
                    pending.clear();
                }
                bytes += size;
                pending.push(span);
            }

            self.writer_for(shard, bytes).push_spans(&pending);
        }
    }

    /// Returns a shard's batch writer, first starting a new batch if `additional_bytes` would not fit into
    /// the current one.
    #[inline]
    fn writer_for(&mut self, shard: ShardId, additional_bytes: usize) -> &mut BatchWriter {
        let has_room = |builder: &ShardBatchBuilder| {
            builder.shard == shard && builder.batch.len() + additional_bytes <= TARGET_BATCH_BYTES
        };
        if !self.builders.get(self.last_builder).is_some_and(has_room) {
            self.select_builder(shard, additional_bytes);
        }
        &mut self.builders[self.last_builder].batch
    }

    /// Points `last_builder` at the builder of `shard`, and finishes its batch if `additional_bytes` do not fit.
    #[inline(never)]
    fn select_builder(&mut self, shard: ShardId, additional_bytes: usize) {
        self.last_builder = *self.builder_by_shard.entry(shard).or_insert_with(|| {
            let capacity = self.initial_capacity_bytes + additional_bytes;
            let batch = BatchWriter::with_capacity(capacity.min(MAX_INITIAL_CAPACITY_BYTES));
            self.builders.push(ShardBatchBuilder {
                shard,
                batch,
                series: 0,
                auxiliary_series: Vec::new(),
                origins: OriginWriter::default(),
                records: 0,
                profiles: 0,
                finished_batches: 0,
            });
            self.builders.len() - 1
        });

        let builder = &mut self.builders[self.last_builder];
        if !builder.batch.is_empty() && builder.batch.len() + additional_bytes > TARGET_BATCH_BYTES {
            let round = builder.finished_batches;
            push_to_round(&mut self.routed.rounds, round, builder.take_batch());
            builder.finished_batches = round + 1;
        }
    }

    /// Returns the encoded size in bytes of the data added so far, excluding metric metadata.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let builder_bytes = self.builders.iter().map(|builder| builder.batch.len()).sum::<usize>();
        self.routed.bytes() + builder_bytes + self.chunks.bytes()
    }

    /// Finishes all batches and returns the routed request.
    #[must_use]
    pub fn finish(mut self) -> RoutedRequest {
        self.close_chunks();
        if !self.metadata.is_empty() {
            // Metadata can be stored on any shard, because queries merge it from all shards. Use a shard that
            // the request already writes to, which avoids an additional fsync.
            let first = self.builders.first().map(|builder| builder.shard);
            let shard = first.unwrap_or_else(|| self.shard_resolver.series(&[]));
            for (family, metadata) in std::mem::take(&mut self.metadata) {
                let size = family.len() + metadata.help.len() + metadata.unit.len() + 8;
                self.writer_for(shard, size).push_metadata(&family, &metadata);
            }
        }

        for mut builder in self.builders {
            push_to_round(&mut self.routed.rounds, builder.finished_batches, builder.take_batch());
        }
        for round in &mut self.routed.rounds {
            round.sort_unstable_by_key(|shard_batch| shard_batch.shard);
        }

        RoutedRequest { limits: self.limits, ..self.routed }
    }
}

impl SeriesSink for ShardRouter {
    fn push_series(&mut self, labels: &[(&str, &str)], _wire_labels: Option<&[u8]>, data: &SeriesData<'_>) {
        self.add_series(labels, data);
    }

    fn set_auxiliary(&mut self, is_auxiliary: bool) {
        self.is_auxiliary = is_auxiliary;
    }

    fn set_origin(&mut self, origin: Origin) {
        self.origin = if self.ignores_resource_origins { Origin { resource: 0, ..origin } } else { origin };
    }

    fn push_metadata(&mut self, family: String, metadata: MetricMetadata) {
        self.metadata.push((family, metadata));
    }

    fn rejected(&mut self) -> &mut Rejections {
        &mut self.routed.invalid
    }
}

fn push_to_round(rounds: &mut BatchRounds, round: usize, shard_batch: ShardBatch) {
    if rounds.len() <= round {
        rounds.resize_with(round + 1, Vec::new);
    }
    rounds[round].push(shard_batch);
}

#[cfg(test)]
mod tests {
    use tricord_model::{Batch, Labels, MetricMetadata, Sample, SeriesBatch, TraceId};
    use tricord_routing::{series_shard, trace_shard};

    use super::*;

    fn series(instance: &str, samples: usize) -> SeriesBatch {
        SeriesBatch {
            labels: Labels::from_pairs([("__name__", "up"), ("job", "j"), ("instance", instance)]),
            samples: (0..samples).map(|i| Sample::float(i as i64, i as f64)).collect(),
            ..SeriesBatch::default()
        }
    }

    fn route(batch: Batch, shards: u32) -> RoutedRequest {
        let mut router = ShardRouter::new(Tenant::default(), shards, TenantLimits::default(), 1 << 20);
        router.add_decoded(DecodedRequest { batch, ..DecodedRequest::default() });
        router.finish()
    }

    #[test]
    fn routes_series_and_spans_to_their_shards() {
        let tenant = Tenant::default();
        let span = |id| SpanRecord {
            trace_id: TraceId([id; 16]),
            span_id: [id; 8],
            start_ns: 1,
            end_ns: 2,
            span: Bytes::from_static(b"s"),
            ..SpanRecord::default()
        };
        let batch = Batch {
            series: (0..100).map(|i| series(&i.to_string(), 2)).collect(),
            metadata: vec![("up".into(), MetricMetadata::default())],
            spans: (1..50).map(span).collect(),
        };
        let routed = route(batch, 16);
        assert_eq!((routed.rounds.len(), routed.items), (1, 249));
        let (mut samples, mut spans, mut metadata) = (0, 0, 0);
        for shard_batch in &routed.rounds[0] {
            let batch = Batch::decode(&shard_batch.batch).unwrap();
            assert!(batch.series.iter().all(|s| series_shard(&tenant, &s.labels, 16) == shard_batch.shard));
            assert!(batch.spans.iter().all(|s| trace_shard(&tenant, &s.trace_id, 16) == shard_batch.shard));
            samples += batch.sample_count();
            spans += batch.spans.len();
            metadata += batch.metadata.len();
        }
        assert_eq!((samples, spans, metadata), (200, 49, 1));
        assert!(routed.rounds[0].len() > 10);
        assert!(routed.rounds[0].is_sorted_by_key(|shard_batch| shard_batch.shard));
    }

    #[test]
    fn splits_oversized_series_in_order() {
        let sample_count = 500_000;
        let batch = Batch { series: vec![series("a", 3), series("a", sample_count)], ..Batch::default() };
        let routed = route(batch, 4);
        assert!(routed.rounds.len() > 2);
        let all_series = routed.rounds.iter().flat_map(|round| {
            assert_eq!(round.len(), 1);
            assert!(round[0].batch.len() <= TARGET_BATCH_BYTES + 1024);
            Batch::decode(&round[0].batch).unwrap().series
        });
        let times: Vec<i64> =
            all_series.flat_map(|series| series.samples).map(|sample| sample.t_ms).collect();
        assert_eq!(times, (0..3).chain(0..sample_count as i64).collect::<Vec<_>>());
    }

    #[test]
    fn only_rewritten_delta_series_lose_their_origin() {
        let rules = RequestRules::for_test(1, "[{action: labeldrop, regex: pod}]");
        let mut router = ShardRouter::new(Tenant::default(), 1, TenantLimits::default(), 1 << 20)
            .with_write_rules(Some(rules));
        let origin = Origin { resource: 7, names: 8, details: 9, start_ms: 10 };
        router.set_origin(origin);

        for (name, label, delta) in [("a", "pod", true), ("b", "pod", false), ("c", "zone", true)] {
            let data = SeriesData { samples: &[Sample::float(1, 1.0)], exemplars: &[], delta };
            router.add_series(&[("__name__", name), (label, "x")], &data);
        }
        let origins: Vec<_> = Origin::decode_all(&router.finish().rounds[0][0].origins).take(3).collect();
        assert_eq!(origins, [Origin::NONE, origin, origin]);
    }

    #[test]
    fn routes_metadata_only_request() {
        let batch = Batch { metadata: vec![("up".into(), MetricMetadata::default())], ..Batch::default() };
        let routed = route(batch, 4);
        assert_eq!(Batch::decode(&routed.rounds[0][0].batch).unwrap().metadata.len(), 1);
    }

    #[test]
    fn rejects_series_that_exceed_label_limits() {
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
        assert_eq!((routed.items, routed.over_limit.samples, routed.over_limit.reasons.len()), (1, 3, 3));
        assert_eq!(Batch::decode(&routed.rounds[0][0].batch).unwrap().series.len(), 1);
    }
}
