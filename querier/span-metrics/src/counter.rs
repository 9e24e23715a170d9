//! Counts the spans of one shard by period. A period's counts depend only on its own spans and those of the
//! previous two periods, so a new primary computes the same result.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt};
use tricord_model::captures::is_capture_resource;
use tricord_model::codec::CodecError;
use tricord_model::{ReceiptReader, SpanLinkReceipt, SpanView, SpansView, Tenant, TraceId};
use tricord_storage::traces::receipts;

use super::durations::{BucketBounds, DurationHistogram, ExemplarSpan};
use super::edge_key::GraphNode;
use super::edges::{EdgeStats, ServiceGraph};
use super::labels::{KeyBuffer, LabelKey};
use super::roots::{PendingSpan, RootResolver, RootSpan};
use super::settings::SpanMetricsConfig;
use super::span::{SpanFields, resource_attribute, resource_attributes};

/// Maximum number of spans per shard and tenant that are tracked for deduplication.
const MAX_DEDUP_SPANS: usize = 1 << 21;
/// OpenTelemetry's service name for spans that have none.
const UNKNOWN_SERVICE: &str = "unknown_service";
/// The resource attribute that a sender sets to `false` to exclude its spans from span metrics.
const OPT_OUT_ATTRIBUTE: &str = "tricord.span_metrics";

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
    edges: ServiceGraph,
    /// Allocated only if `by_trace_root` is set.
    roots: Option<Box<RootResolver>>,
    /// Hashes of the spans in this period and the previous one. The value is whether the span was last seen
    /// in an odd period.
    seen: HashMap<u64, bool>,
    is_odd_period: bool,
}

/// The service and resource that the spans of one process share.
struct SpanOrigin<'a> {
    node: Arc<GraphNode>,
    resource: &'a [u8],
    is_counted: bool,
}

impl<'a> SpanOrigin<'a> {
    fn new(resource: &'a [u8], config: &CounterConfig) -> Self {
        let keys = [
            "service.name",
            "service.namespace",
            "deployment.environment.name",
            "deployment.environment",
            OPT_OUT_ATTRIBUTE,
        ];
        let [service, namespace, environment, legacy_environment, opt_out] =
            resource_attributes(resource, keys);

        let node = GraphNode {
            name: service.as_deref().unwrap_or(UNKNOWN_SERVICE).into(),
            namespace: namespace.unwrap_or_default().into(),
            environment: environment.or(legacy_environment).unwrap_or_default().into(),
        };
        let is_counted =
            opt_out.as_deref() != Some("false") && (config.count_captures || !is_capture_resource(resource));
        Self { node: Arc::new(node), resource, is_counted }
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
fn to_exemplar(view: &SpanView<'_>, span: &SpanFields<'_>) -> ExemplarSpan {
    ExemplarSpan {
        duration_ns: view.end_ns.saturating_sub(view.start_ns),
        trace: view.trace_id,
        end_ms: (view.end_ns / 1_000_000) as i64,
        weight: span.weight(&view.trace_id),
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

    /// Ends the current period and returns each tenant's counts.
    pub fn end_period(&mut self) -> Vec<(Tenant, PeriodCounts)> {
        let config = Arc::clone(&self.config);
        let mut results = Vec::new();
        self.tenants.retain(|tenant, counter| {
            let counts = counter.end_period(&config, &mut self.key);
            if !(counts.calls.is_empty() && counts.edges.is_empty()) {
                results.push((tenant.clone(), counts));
            }
            !counter.is_empty()
        });
        results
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
        let span = SpanFields::parse(view.span);
        if !self.mark_seen(span_hash(
            &view.trace_id,
            view.span_id,
            view.start_ns ^ u64::from(span.kind) << 60,
        )) {
            return;
        }

        key.begin(origin.node.name.as_bytes()).push(span.name).push(&[span.kind, span.status]);
        for name in &config.dimensions {
            let value = span.attribute(name).or_else(|| resource_attribute(origin.resource, name));
            key.push(value.unwrap_or_default().as_bytes());
        }

        let exemplar = to_exemplar(view, &span);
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

        self.edges.add(view, &span, exemplar, &origin.node, &config.edge_bounds);
    }

    /// Counts a receipt, which records that a span in another trace consumed a message from a producer span
    /// in this shard.
    fn add_receipt(&mut self, receipt: &SpanLinkReceipt<'_>, config: &CounterConfig) {
        let consumer_id = span_hash(&receipt.trace_id, receipt.span_id, receipt.start_ns);
        if self.mark_seen(span_hash(&receipt.producer_trace_id, receipt.producer_span_id, consumer_id)) {
            let service = if receipt.service.is_empty() { UNKNOWN_SERVICE } else { &receipt.service };
            let node = GraphNode {
                name: service.into(),
                namespace: Box::from(&*receipt.namespace),
                environment: Box::from(&*receipt.environment),
            };
            self.edges.add_receipt(receipt, Arc::new(node), &config.edge_bounds);
        }
    }

    /// Records a span and returns `false` if it is a recent duplicate. Duplicates occur because clients retry
    /// unacknowledged writes, possibly batched with other spans.
    fn mark_seen(&mut self, id: u64) -> bool {
        if self.seen.len() >= MAX_DEDUP_SPANS {
            return !self.seen.contains_key(&id);
        }
        self.seen.insert(id, self.is_odd_period).is_none()
    }

    fn end_period(&mut self, config: &CounterConfig, buffer: &mut KeyBuffer) -> PeriodCounts {
        let is_odd_period = self.is_odd_period;
        self.seen.retain(|_, seen_in_odd| *seen_in_odd == is_odd_period);
        self.seen.shrink_to(2 * self.seen.len());
        self.is_odd_period = !is_odd_period;

        let resolved = self.roots.as_deref_mut().map(RootResolver::end_period).unwrap_or_default();
        for (PendingSpan { key, span, bytes }, root) in resolved {
            let key = buffer.resume(&key);
            if let Some(RootSpan { service, name }) = root {
                key.push(service.name.as_bytes()).push(&name);
            }
            record_call(&mut self.calls, key.key(), span, bytes, &config.span_bounds);
        }
        PeriodCounts {
            calls: std::mem::take(&mut self.calls),
            edges: self.edges.end_period(&config.edge_bounds),
        }
    }

    fn is_empty(&self) -> bool {
        self.seen.is_empty()
            && self.edges.is_empty()
            && self.roots.as_deref().is_none_or(RootResolver::is_empty)
    }
}

/// Hashes the identity of a span for deduplication.
fn span_hash(trace: &TraceId, span: [u8; 8], salt: u64) -> u64 {
    let trace = trace.0.last_chunk().map_or(0, |id| u64::from_le_bytes(*id));
    trace.rotate_left(32) ^ u64::from_le_bytes(span) ^ salt.wrapping_mul(0x9e37_79b9_7f4a_7c15)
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
