//! Counts the spans of one shard by period. A period's counts depend only on its own spans and those of the
//! periods that the WAL retains, so a new primary computes the same result. The exception is the service of a
//! call that has no callee; see [`PeriodCounts::replaced_edges`].

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::FixedState;
use foldhash::{HashMap, HashMapExt, HashSet};
use tricord_model::captures::is_capture_resource;
use tricord_model::codec::CodecError;
use tricord_model::{
    HeadSampling, ReceiptReader, SPAN_METRICS_ATTRIBUTE, SpanLinkReceipt, SpanView, SpansView, Tenant,
    is_span_metrics_opt_out,
};
use tricord_storage::traces::{COLD_WRITE_MARKER, receipts};

use super::directory::{KnownServices, ServiceDirectory};
use super::durations::{BucketBounds, DurationHistogram, ExemplarSpan};
use super::edge_key::GraphNode;
use super::edges::{EdgeCounts, EdgeStats};
use super::labels::{KeyBuffer, LabelKey};
use super::pairing::ServiceGraph;
use super::roots::{PendingSpan, RootResolver, RootSpan};
use super::settings::SpanMetricsConfig;
use super::span::{SpanFields, resource_attribute, resource_attributes};

/// Maximum number of spans per shard and tenant that are tracked for deduplication.
const MAX_DEDUP_SPANS: usize = 1 << 21;
/// OpenTelemetry's service name for spans that have none.
const UNKNOWN_SERVICE: &str = "unknown_service";

/// The settings for counting, with bucket bounds in nanoseconds.
#[derive(Debug)]
pub struct CounterConfig {
    span_bounds: BucketBounds,
    edge_bounds: BucketBounds,
    dimensions: Vec<String>,
    by_trace_root: bool,
    count_captures: bool,
}

/// The durations and total size of the spans with one label set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct CallStats {
    pub(super) durations: DurationHistogram,
    pub(super) bytes: u64,
}

/// One tenant's counts for one period.
#[derive(Clone, Debug, Default)]
pub struct PeriodCounts {
    /// Keyed by service, name, kind and status, followed by the configured dimensions.
    pub(super) calls: HashMap<LabelKey, CallStats>,
    /// Keyed by client, server and connection type, followed by the namespaces and environments, if any.
    pub edges: HashMap<LabelKey, EdgeStats>,
    /// The spans that are in no edge, keyed like `edges`.
    pub(super) unpaired: HashMap<LabelKey, u64>,
    /// The edges to virtual nodes whose calls were counted for a known service. A new primary may not know that
    /// service and recount the calls for these edges, so their shards must recognize the period too.
    pub(super) replaced_edges: HashSet<LabelKey>,
    /// The number of traces in which only the root span has a sampling weight, plus the spans whose weight is ignored.
    pub(super) root_sampled: u64,
    /// The number of writes whose spans may have copies in cold storage.
    pub(super) cold_writes: u64,
}

/// Counts the spans of a shard.
#[derive(Debug)]
pub struct SpanCounter {
    config: Arc<CounterConfig>,
    /// The counters are boxed, because the table keeps its capacity after a burst from many tenants.
    tenants: HashMap<Tenant, Box<TenantCounter>>,
    key: KeyBuffer,
}

#[derive(Debug, Default)]
struct TenantCounter {
    calls: HashMap<LabelKey, CallStats>,
    graph: ServiceGraph,
    root_sampled: u64,
    cold_writes: u64,
    /// Allocated only if `by_trace_root` is set.
    roots: Option<Box<RootResolver>>,
    /// The primary omits the spans that it has stored, but cannot see a copy that is still being written.
    seen_spans: RecentHashes,
    /// Receipts are not stored, so their hashes are kept for as long as their producer waits.
    seen_receipts: RecentHashes,
}

/// Hashes for deduplication, each with the number of periods that have ended since it was last seen.
#[derive(Debug, Default)]
struct RecentHashes(HashMap<u64, u16>);

impl RecentHashes {
    /// Records a hash and returns whether it is new.
    fn insert(&mut self, hash: u64) -> bool {
        if self.0.len() >= MAX_DEDUP_SPANS {
            return !self.0.contains_key(&hash);
        }
        self.0.insert(hash, 0).is_none()
    }

    /// Removes the hashes that were not seen in the last `periods` periods.
    fn end_period(&mut self, periods: u16) {
        self.0.retain(|_, age| {
            *age += 1;
            *age <= periods
        });
        self.0.shrink_to(2 * self.0.len());
    }
}

/// The service and resource that the spans of one process share.
struct SpanOrigin<'a> {
    node: Arc<GraphNode>,
    resource: &'a [u8],
    resource_hash: u64,
    is_counted: bool,
}

impl<'a> SpanOrigin<'a> {
    fn new(resource: &'a [u8], config: &CounterConfig) -> Self {
        let keys = [
            "service.name",
            "service.namespace",
            "deployment.environment.name",
            "deployment.environment",
            SPAN_METRICS_ATTRIBUTE,
        ];
        let [service, namespace, environment, legacy_environment, opt_out] =
            resource_attributes(resource, keys);

        let node = GraphNode {
            name: service.as_deref().unwrap_or(UNKNOWN_SERVICE).into(),
            namespace: namespace.unwrap_or_default().into(),
            environment: environment.or(legacy_environment).unwrap_or_default().into(),
        };
        let is_counted = !is_span_metrics_opt_out(opt_out.as_deref())
            && (config.count_captures || !is_capture_resource(resource));
        let resource_hash = FixedState::default().hash_one(resource);
        Self { node: Arc::new(node), resource, resource_hash, is_counted }
    }
}

impl CounterConfig {
    /// Derives the counting parameters from the settings.
    pub fn new(config: &SpanMetricsConfig) -> Self {
        let bounds = |durations: &[tricord_model::HumanDuration]| BucketBounds {
            upper_bounds_ns: durations
                .iter()
                .map(|bound| bound.as_millis().saturating_mul(1_000_000))
                .collect(),
            histograms: config.histograms,
        };
        Self {
            span_bounds: bounds(&config.buckets),
            edge_bounds: bounds(&config.graph_buckets),
            dimensions: config.dimensions.clone(),
            by_trace_root: config.by_trace_root,
            count_captures: config.count_captures,
        }
    }
}

/// Returns a span's duration and weight as an exemplar candidate.
fn to_exemplar(view: &SpanView<'_>, sampling: HeadSampling) -> ExemplarSpan {
    ExemplarSpan {
        duration_ns: view.end_ns.saturating_sub(view.start_ns),
        trace: view.trace_id,
        end_ms: (view.end_ns / 1_000_000) as i64,
        weight: sampling.weight(&view.trace_id),
    }
}

impl SpanCounter {
    /// Creates a counter whose first period is empty.
    pub fn new(config: Arc<CounterConfig>) -> Self {
        Self { config, tenants: HashMap::new(), key: KeyBuffer::default() }
    }

    /// Counts encoded spans of a tenant.
    pub fn add(&mut self, tenant: &Tenant, encoded: &[u8]) -> Result<(), CodecError> {
        if !self.tenants.contains_key(tenant) {
            self.tenants.insert(tenant.clone(), Box::default());
        }
        let Some(counter) = self.tenants.get_mut(tenant) else { return Ok(()) };
        let spans = SpansView::read(encoded)?;
        let origins: Vec<SpanOrigin<'_>> =
            spans.resources().iter().map(|resource| SpanOrigin::new(resource, &self.config)).collect();
        for view in spans {
            let view = view?;
            if let Some(origin) = origins.get(view.resource_index).filter(|origin| origin.is_counted) {
                counter.add(&view, origin, &self.config, &mut self.key);
            }
        }
        for receipt in ReceiptReader::new(receipts(encoded)) {
            counter.add_receipt(&receipt?, &self.config);
        }
        Ok(())
    }

    /// Ends the current period and returns each tenant's counts. Producer spans wait for their consumers for at
    /// most `late_periods` periods longer than other spans.
    pub fn end_period(
        &mut self,
        late_periods: u8,
        directory: &mut ServiceDirectory,
    ) -> Vec<(Tenant, PeriodCounts)> {
        let config = Arc::clone(&self.config);
        let mut results = Vec::new();
        self.tenants.retain(|tenant, counter| {
            let counts = counter.end_period(late_periods, directory.tenant(tenant), &config, &mut self.key);
            let has_no_spans =
                counts.calls.is_empty() && counts.edges.is_empty() && counts.unpaired.is_empty();
            if !has_no_spans || counts.root_sampled > 0 || counts.cold_writes > 0 {
                results.push((tenant.clone(), counts));
            }
            !counter.is_empty()
        });
        results
    }

    /// Encodes the known services of the calls that expire without a callee when this period ends. A later primary
    /// reads them with [`ServiceDirectory::decode`].
    pub fn encode_callees(&self, directory: &mut ServiceDirectory) -> Vec<u8> {
        let mut encoded = Vec::new();
        for (tenant, counter) in &self.tenants {
            directory.encode_callees(tenant, counter.graph.expiring_calls(), &mut encoded);
        }
        encoded
    }

    /// Returns the number of producer spans that wait for consumers.
    pub fn producer_count(&self) -> usize {
        self.tenants.values().map(|counter| counter.graph.producer_count()).sum()
    }
}

impl TenantCounter {
    fn add(
        &mut self,
        view: &SpanView<'_>,
        origin: &SpanOrigin<'_>,
        config: &CounterConfig,
        key: &mut KeyBuffer,
    ) {
        // Spans that differ in more than their IDs are both stored, so both are counted.
        let ids = (u128::from_le_bytes(view.trace_id.0), u64::from_le_bytes(view.span_id));
        if !self.seen_spans.insert(FixedState::default().hash_one((origin.resource_hash, ids, view.span))) {
            return;
        }

        let span = SpanFields::parse(view.span);
        key.begin(origin.node.name.as_bytes()).push(span.name).push(&[span.kind, span.status]);
        for name in &config.dimensions {
            let value = span.attribute(name).or_else(|| resource_attribute(origin.resource, name));
            key.push(value.unwrap_or_default().as_bytes());
        }

        let sampling = span.sampling();
        let exemplar = to_exemplar(view, sampling);
        let is_root_sampled = exemplar.weight > 1 && span.parent.is_none() && span.has_jaeger_sampler();
        let is_rate_ignored =
            sampling.keeps_all() && (span.has_nonzero_threshold() || span.has_jaeger_rate());
        if is_root_sampled || is_rate_ignored {
            self.root_sampled += 1;
        }

        let bytes = view.span.len() as u64;
        if config.by_trace_root {
            let roots = self.roots.get_or_insert_default();
            if span.parent.is_none() {
                let root = RootSpan { service: Arc::clone(&origin.node), name: span.name.into() };
                roots.insert(view.trace_id, root);
            }
            let pending = PendingSpan { key: key.key().into(), span: exemplar, bytes };
            if let Some(PendingSpan { key, span, bytes }) = roots.defer(pending) {
                record_call(&mut self.calls, &key, span, bytes, &config.span_bounds);
            }
        } else {
            record_call(&mut self.calls, key.key(), exemplar, bytes, &config.span_bounds);
        }

        self.graph.add(view, &span, exemplar, &origin.node, &config.edge_bounds);
    }

    /// Counts a receipt, which records that a span in another trace consumed a message from a producer span
    /// in this shard.
    fn add_receipt(&mut self, receipt: &SpanLinkReceipt<'_>, config: &CounterConfig) {
        if *receipt == COLD_WRITE_MARKER {
            self.cold_writes += 1;
            return;
        }

        let producer = (receipt.producer_trace_id.0, receipt.producer_span_id);
        let consumer = (receipt.trace_id.0, receipt.span_id, receipt.start_ns);
        if self.seen_receipts.insert(FixedState::default().hash_one((producer, consumer))) {
            let service = if receipt.service.is_empty() { UNKNOWN_SERVICE } else { &receipt.service };
            let node = GraphNode {
                name: service.into(),
                namespace: Box::from(&*receipt.namespace),
                environment: Box::from(&*receipt.environment),
            };
            self.graph.add_receipt(receipt, Arc::new(node), &config.edge_bounds);
        }
    }

    fn end_period(
        &mut self,
        late_periods: u8,
        known: &mut KnownServices,
        config: &CounterConfig,
        buffer: &mut KeyBuffer,
    ) -> PeriodCounts {
        self.seen_spans.end_period(1);
        // A receipt can arrive one period before its producer.
        self.seen_receipts.end_period(2 + u16::from(late_periods));

        let resolved = self.roots.as_deref_mut().map(RootResolver::end_period).unwrap_or_default();
        for (PendingSpan { key, span, bytes }, root) in resolved {
            let key = buffer.resume(&key);
            if let Some(RootSpan { service, name }) = root {
                key.push(service.name.as_bytes()).push(&name);
            }
            record_call(&mut self.calls, key.key(), span, bytes, &config.span_bounds);
        }

        let EdgeCounts { edges, unpaired, replaced_edges, .. } =
            self.graph.end_period(usize::from(late_periods), known, &config.edge_bounds);
        let root_sampled = std::mem::take(&mut self.root_sampled);
        let cold_writes = std::mem::take(&mut self.cold_writes);
        let calls = std::mem::take(&mut self.calls);
        PeriodCounts { calls, edges, unpaired, replaced_edges, root_sampled, cold_writes }
    }

    fn is_empty(&self) -> bool {
        self.seen_spans.0.is_empty()
            && self.seen_receipts.0.is_empty()
            && self.graph.is_empty()
            && self.roots.as_deref().is_none_or(RootResolver::is_empty)
    }
}

fn record_call(
    calls: &mut HashMap<LabelKey, CallStats>,
    key: &[u8],
    span: ExemplarSpan,
    bytes: u64,
    bounds: &BucketBounds,
) {
    let stats = match calls.get_mut(key) {
        Some(stats) => stats,
        None => calls.entry(key.into()).or_default(),
    };
    stats.durations.add(span, bounds);
    stats.bytes = stats.bytes.saturating_add(bytes.saturating_mul(span.weight));
}

#[cfg(test)]
mod tests;
