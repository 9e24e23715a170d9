//! Counts the spans of one shard by period. A period's counts depend only on its own spans and those of the
//! previous two periods, so a new primary computes the same result.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt};
use tricord_model::codec::CodecError;
use tricord_model::{Receipt, Receipts, SpanView, SpansView, Tenant, TraceId};
use tricord_storage::traces::receipts;

use super::durations::{Bounds, Durations, Example};
use super::edges::{Edge, Edges};
use super::labels::{Key, KeyBuffer};
use super::roots::{Root, Roots, Waiting};
use super::settings::SpanMetricsConfig;
use super::span::{Span, of_resource};

/// Maximum number of spans per shard and tenant that are tracked for deduplication.
const MAX_SEEN: usize = 1 << 21;
/// OpenTelemetry's service name for spans that have none.
const UNKNOWN: &str = "unknown_service";

/// The settings for counting, with bucket bounds in nanoseconds.
#[derive(Debug)]
pub(super) struct Rules {
    spans: Bounds,
    edges: Bounds,
    dimensions: Vec<String>,
    by_root: bool,
}

/// The durations and total size of the spans with one label set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Calls {
    pub(super) durations: Durations,
    pub(super) bytes: u64,
}

/// One tenant's counts for one period.
#[derive(Clone, Debug, Default)]
pub(super) struct Counted {
    /// Keyed by service, name, kind and status, followed by the configured dimensions.
    pub(super) calls: HashMap<Key, Calls>,
    /// Keyed by client, server and connection type.
    pub(super) edges: HashMap<Key, Edge>,
}

/// Counts the spans of a shard.
#[derive(Debug)]
pub(super) struct Counter {
    rules: Arc<Rules>,
    tenants: HashMap<Tenant, OfTenant>,
}

#[derive(Debug, Default)]
struct OfTenant {
    calls: HashMap<Key, Calls>,
    edges: Edges,
    roots: Roots,
    /// Hashes of the spans in this period and the previous one. The value is whether the span was last seen
    /// in an odd period.
    seen: HashMap<u64, bool>,
    is_odd: bool,
    key: KeyBuffer,
}

/// The service and resource that the spans of one process share.
struct Source<'a> {
    service: Arc<str>,
    resource: &'a [u8],
}

impl<'a> Source<'a> {
    fn new(resource: &'a [u8]) -> Self {
        let service = of_resource(resource, "service.name").unwrap_or(UNKNOWN.into());
        Self { service: Arc::from(&*service), resource }
    }
}

impl Rules {
    pub(super) fn new(config: &SpanMetricsConfig) -> Self {
        let bounds = |all: &[tricord_model::HumanDuration]| Bounds {
            ns: all.iter().map(|bound| bound.as_millis().saturating_mul(1_000_000)).collect(),
            histograms: config.histograms,
        };
        Self {
            spans: bounds(&config.buckets),
            edges: bounds(&config.graph_buckets),
            dimensions: config.dimensions.clone(),
            by_root: config.by_trace_root,
        }
    }
}

/// Returns a span's duration and weight as an exemplar candidate.
fn example(view: &SpanView<'_>, span: &Span<'_>) -> Example {
    Example {
        ns: view.end_ns.saturating_sub(view.start_ns),
        trace: view.trace_id,
        at_ms: (view.end_ns / 1_000_000) as i64,
        weight: span.weight(&view.trace_id),
    }
}

impl Counter {
    pub(super) fn new(rules: Arc<Rules>) -> Self {
        Self { rules, tenants: HashMap::new() }
    }

    /// Counts encoded spans of a tenant.
    pub(super) fn add(&mut self, tenant: &Tenant, encoded: &[u8]) -> Result<(), CodecError> {
        if !self.tenants.contains_key(tenant) {
            self.tenants.insert(tenant.clone(), OfTenant::default());
        }
        let Some(of) = self.tenants.get_mut(tenant) else { return Ok(()) };
        let spans = SpansView::read(encoded)?;
        let sources: Vec<Source<'_>> =
            spans.resources().iter().map(|resource| Source::new(resource)).collect();
        for view in spans {
            let view = view?;
            if let Some(source) = sources.get(view.place) {
                of.add(&view, source, &self.rules);
            }
        }
        for receipt in Receipts::new(receipts(encoded)) {
            of.add_receipt(&receipt?, &self.rules);
        }
        Ok(())
    }

    /// Ends the current period and returns each tenant's counts.
    pub(super) fn end(&mut self) -> Vec<(Tenant, Counted)> {
        let rules = Arc::clone(&self.rules);
        let mut all = Vec::new();
        self.tenants.retain(|tenant, of| {
            let counted = of.end(&rules);
            if !(counted.calls.is_empty() && counted.edges.is_empty()) {
                all.push((tenant.clone(), counted));
            }
            !of.is_empty()
        });
        all
    }
}

impl OfTenant {
    fn add(&mut self, view: &SpanView<'_>, source: &Source<'_>, rules: &Rules) {
        let span = Span::read(view.span);
        if !self.is_new(number(&view.trace_id, view.span_id, view.start_ns ^ u64::from(span.kind) << 60)) {
            return;
        }
        let key = self.key.begin(source.service.as_bytes()).push(span.name).push(&[span.kind, span.status]);
        for name in &rules.dimensions {
            let value = span.attribute(name).or_else(|| of_resource(source.resource, name));
            key.push(value.unwrap_or_default().as_bytes());
        }
        let (example, bytes) = (example(view, &span), view.span.len() as u64);
        if rules.by_root {
            if span.parent.is_none() {
                let root = Root { service: Arc::clone(&source.service), name: span.name.into() };
                self.roots.insert(view.trace_id, root);
            }
            let waiting = Waiting { key: key.key().into(), span: example, bytes };
            if let Some(Waiting { key, span, bytes }) = self.roots.wait(waiting) {
                count(&mut self.calls, &key, span, bytes, &rules.spans);
            }
        } else {
            count(&mut self.calls, key.key(), example, bytes, &rules.spans);
        }
        self.edges.add(view, &span, example, &source.service, &rules.edges);
    }

    /// Counts a receipt: a span in another trace consumed a message that a span in this shard produced.
    fn add_receipt(&mut self, receipt: &Receipt<'_>, rules: &Rules) {
        let taken = number(&receipt.trace_id, receipt.span_id, receipt.start_ns);
        if self.is_new(number(&receipt.sender_trace, receipt.sender, taken)) {
            let service = if receipt.service.is_empty() { UNKNOWN } else { &receipt.service };
            self.edges.add_receipt(receipt, service.into(), &rules.edges);
        }
    }

    /// Records a span and returns `false` if it was seen recently. Clients retry unacknowledged writes,
    /// possibly batched with other spans.
    fn is_new(&mut self, id: u64) -> bool {
        if self.seen.len() >= MAX_SEEN {
            return !self.seen.contains_key(&id);
        }
        self.seen.insert(id, self.is_odd).is_none()
    }

    fn end(&mut self, rules: &Rules) -> Counted {
        let is_odd = self.is_odd;
        self.seen.retain(|_, of| *of == is_odd);
        self.is_odd = !is_odd;
        for (Waiting { key, span, bytes }, root) in self.roots.end() {
            let key = self.key.resume(&key);
            if let Some(Root { service, name }) = root {
                key.push(service.as_bytes()).push(&name);
            }
            count(&mut self.calls, key.key(), span, bytes, &rules.spans);
        }
        Counted { calls: std::mem::take(&mut self.calls), edges: self.edges.end(&rules.edges) }
    }

    fn is_empty(&self) -> bool {
        self.seen.is_empty() && self.edges.is_empty() && self.roots.is_empty()
    }
}

/// Hashes the identity of a span for deduplication.
fn number(trace: &TraceId, span: [u8; 8], more: u64) -> u64 {
    let trace = trace.0.last_chunk().map_or(0, |id| u64::from_le_bytes(*id));
    trace.rotate_left(32) ^ u64::from_le_bytes(span) ^ more.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn count(calls: &mut HashMap<Key, Calls>, key: &[u8], span: Example, bytes: u64, bounds: &Bounds) {
    let calls = match calls.get_mut(key) {
        Some(calls) => calls,
        None => calls.entry(key.into()).or_default(),
    };
    calls.durations.add(span, bounds);
    calls.bytes = calls.bytes.saturating_add(bytes.saturating_mul(span.weight));
}

#[cfg(test)]
mod tests;
