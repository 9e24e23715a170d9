//! Builds the service graph by pairing the spans at both ends of each call.
//!
//! Both spans of a call belong to one trace, so they are in the same shard's WAL. If a message is produced in
//! one trace and consumed in another, the WAL of the producer's shard also has a [`SpanLinkReceipt`] that
//! describes the consumer span.
//!
//! A span waits for its counterpart until the next period ends. A call to an uninstrumented service is
//! counted at that point. A database call is counted immediately.

use std::sync::Arc;

use foldhash::HashMap;
use smallvec::SmallVec;
use tricord_model::{SpanLinkReceipt, SpanView, TraceId};

use super::durations::{BucketBounds, DurationHistogram, ExemplarSpan};
use super::edge_key::{GraphNode, build_key, unscoped_key};
use super::labels::{KeyBuffer, LabelKey};
use super::peers::{AddressTable, PeerAddress, database_server, peer_service};
use super::span::{SpanFields, kind};

/// Maximum number of waiting callers, and of waiting callees, per shard, tenant and period. Additional spans
/// can pair with the waiting spans but do not wait themselves.
const MAX_UNPAIRED_SPANS: usize = 100_000;
/// The client name for calls from outside the system.
const USER: &str = "user";
const DATABASE: &str = "database";
const MESSAGING: &str = "messaging_system";
const VIRTUAL: &str = "virtual_node";

/// Statistics of the calls from one service to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EdgeStats {
    pub(super) count: u64,
    pub(super) failed: u64,
    /// Durations as measured by the client.
    pub(super) client: DurationHistogram,
    /// Durations as measured by the server.
    pub(super) server: DurationHistogram,
    /// Whether the server is named after its network address.
    pub(super) is_named_by_address: bool,
}

/// The span at one end of a call.
#[derive(Clone, Debug)]
struct EdgeEndpoint {
    service: Arc<GraphNode>,
    span: ExemplarSpan,
    failed: bool,
    is_message: bool,
}

impl EdgeEndpoint {
    /// Returns whether this span only fetched `callee`'s message from a queue. Such a span is not the
    /// message's producer.
    fn is_fetch_for(&self, callee: &Self) -> bool {
        callee.is_message && !self.is_message && self.service.name == callee.service.name
    }
}

/// A client or producer span that waits for its callees.
#[derive(Clone, Debug)]
struct CallerSpan {
    endpoint: EdgeEndpoint,
    /// The name of the called service, if the span has one.
    peer: Option<Arc<str>>,
    /// The called address, if the span has one and does not name the service.
    address: Option<Arc<PeerAddress>>,
    is_paired: bool,
}

impl CallerSpan {
    fn mark_paired(&mut self) {
        self.is_paired = true;
        if let Some(address) = &self.address {
            address.mark_instrumented();
        }
    }
}

/// The spans that one caller has called, each with its span ID.
type Callees = SmallVec<[([u8; 8], EdgeEndpoint); 1]>;

/// The spans of one period that wait for their counterparts.
#[derive(Debug, Default)]
struct UnpairedSpans {
    callers: HashMap<u128, CallerSpan>,
    /// Keyed by the caller's [`span_key`].
    callees: HashMap<u128, Callees>,
}

/// The edges of the current period, keyed by [`build_key`], and the spans that wait to be paired.
#[derive(Debug, Default)]
pub(super) struct ServiceGraph {
    edges: HashMap<LabelKey, EdgeStats>,
    current: UnpairedSpans,
    previous: UnpairedSpans,
    addresses: AddressTable,
    key: KeyBuffer,
}

/// Combines a trace ID and a span ID into one key.
fn span_key(trace: &TraceId, span: [u8; 8]) -> u128 {
    u128::from_le_bytes(trace.0)
        ^ u128::from(u64::from_le_bytes(span)).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
}

impl ServiceGraph {
    /// Adds a span. Only client, server, producer and consumer spans affect the graph.
    pub(super) fn add(
        &mut self,
        view: &SpanView<'_>,
        span: &SpanFields<'_>,
        exemplar: ExemplarSpan,
        service: &Arc<GraphNode>,
        bounds: &BucketBounds,
    ) {
        if !(kind::SERVER..=kind::CONSUMER).contains(&span.kind) {
            return;
        }

        let endpoint = EdgeEndpoint {
            service: Arc::clone(service),
            span: exemplar,
            failed: span.is_failed(),
            is_message: matches!(span.kind, kind::PRODUCER | kind::CONSUMER),
        };
        match span.kind {
            kind::CLIENT | kind::PRODUCER => self.add_caller(view, span, endpoint, bounds),
            _ => self.add_callee(view, span, endpoint, bounds),
        }
    }

    /// Adds a receipt for a message that was consumed in another trace.
    pub(super) fn add_receipt(
        &mut self,
        receipt: &SpanLinkReceipt<'_>,
        service: Arc<GraphNode>,
        bounds: &BucketBounds,
    ) {
        let span = ExemplarSpan {
            duration_ns: receipt.end_ns.saturating_sub(receipt.start_ns),
            trace: receipt.trace_id,
            end_ms: (receipt.end_ns / 1_000_000) as i64,
            weight: receipt.weight,
        };
        let endpoint = EdgeEndpoint { service, span, failed: receipt.failed, is_message: true };
        let producer = span_key(&receipt.producer_trace_id, receipt.producer_span_id);
        if !self.try_pair(producer, &endpoint, bounds) {
            self.store_unpaired(producer, receipt.span_id, endpoint);
        }
    }

    fn add_caller(
        &mut self,
        view: &SpanView<'_>,
        span: &SpanFields<'_>,
        endpoint: EdgeEndpoint,
        bounds: &BucketBounds,
    ) {
        let database = if endpoint.is_message { None } else { database_server(span) };
        if let Some(server) = database {
            let client = endpoint.service.values();
            let server = endpoint.service.peer_values(&server);
            return self.record_edge(client, server, DATABASE, Some(&endpoint), Some(&endpoint), bounds);
        }

        let id = span_key(&view.trace_id, view.span_id);
        let mut callees: SmallVec<[EdgeEndpoint; 1]> = SmallVec::new();
        let parent = span.parent.filter(|_| span.may_share_id);
        let parent = parent.map(|parent| span_key(&view.trace_id, parent));
        for period in [&mut self.current, &mut self.previous] {
            callees.extend(period.callees.remove(&id).into_iter().flatten().map(|(_, endpoint)| endpoint));
            // A caller and a callee that share a span ID also have the same parent.
            if let Some(siblings) = parent.and_then(|parent| period.callees.get_mut(&parent)) {
                siblings.retain(|(id, endpoint)| {
                    let shares_id = *id == view.span_id;
                    callees.extend(shares_id.then(|| endpoint.clone()));
                    !shares_id
                });
            }
        }

        callees.retain(|callee| !endpoint.is_fetch_for(callee));
        for callee in &callees {
            self.record_pair(&endpoint, callee, bounds);
        }

        if self.current.callers.len() < MAX_UNPAIRED_SPANS {
            let is_request = !endpoint.is_message;
            let peer: Option<Arc<str>> =
                peer_service(span).filter(|_| is_request).map(|peer| Arc::from(&*peer));
            let address = if is_request && peer.is_none() { self.addresses.intern(span) } else { None };

            let mut caller = CallerSpan { endpoint, peer, address, is_paired: false };
            if !callees.is_empty() {
                caller.mark_paired();
            }
            self.current.callers.insert(id, caller);
        }
    }

    fn add_callee(
        &mut self,
        view: &SpanView<'_>,
        span: &SpanFields<'_>,
        endpoint: EdgeEndpoint,
        bounds: &BucketBounds,
    ) {
        if endpoint.is_message {
            return self.add_consumer(view, span, &endpoint, bounds);
        }

        let parent = span.parent.map(|parent| span_key(&view.trace_id, parent));
        let shared_id = span.may_share_id.then(|| span_key(&view.trace_id, view.span_id));
        if parent.into_iter().chain(shared_id).any(|id| self.try_pair(id, &endpoint, bounds)) {
            return;
        }

        match parent {
            Some(parent) => self.store_unpaired(parent, view.span_id, endpoint),
            None => {
                let client = peer_service(span).unwrap_or(USER.into());
                let client = endpoint.service.peer_values(&client);
                let server = endpoint.service.values();
                self.record_edge(client, server, VIRTUAL, None, Some(&endpoint), bounds);
            }
        }
    }

    /// Adds a consumer span. It may refer to its producers through links instead of its parent. Each message
    /// is counted.
    fn add_consumer(
        &mut self,
        view: &SpanView<'_>,
        span: &SpanFields<'_>,
        endpoint: &EdgeEndpoint,
        bounds: &BucketBounds,
    ) {
        let linked = span.links().filter(|(trace, _)| *trace == view.trace_id.0).map(|(_, id)| id);
        let mut producers: SmallVec<[[u8; 8]; 4]> = span.parent.into_iter().chain(linked).collect();
        producers.sort_unstable();
        // The parent may also be among the links.
        producers.dedup();
        let producers = producers.into_iter().map(|producer| span_key(&view.trace_id, producer));
        let unseen_producers: SmallVec<[u128; 4]> =
            producers.filter(|id| !self.try_pair(*id, endpoint, bounds)).collect();
        for producer in unseen_producers {
            self.store_unpaired(producer, view.span_id, endpoint.clone());
        }
    }

    /// Counts the call if its caller was already seen. Returns whether the caller was found.
    fn try_pair(&mut self, caller: u128, callee: &EdgeEndpoint, bounds: &BucketBounds) -> bool {
        let current = &mut self.current.callers;
        let previous = &mut self.previous.callers;
        let Some(caller) = current.get_mut(&caller).or_else(|| previous.get_mut(&caller)) else {
            return false;
        };
        if !caller.endpoint.is_fetch_for(callee) {
            caller.mark_paired();
            let caller = caller.endpoint.clone();
            self.record_pair(&caller, callee, bounds);
        }
        true
    }

    /// Stores a callee until its caller arrives.
    fn store_unpaired(&mut self, caller: u128, id: [u8; 8], callee: EdgeEndpoint) {
        if self.current.callees.len() < MAX_UNPAIRED_SPANS {
            self.current.callees.entry(caller).or_default().push((id, callee));
        }
    }

    fn record_pair(&mut self, caller: &EdgeEndpoint, callee: &EdgeEndpoint, bounds: &BucketBounds) {
        let is_message = caller.is_message || callee.is_message;
        let connection = if is_message { MESSAGING } else { "" };
        let client = caller.service.values();
        let server = callee.service.values();
        self.record_edge(client, server, connection, Some(caller), Some(callee), bounds);
    }

    fn record_edge(
        &mut self,
        client: [&str; 3],
        server: [&str; 3],
        connection: &str,
        caller: Option<&EdgeEndpoint>,
        callee: Option<&EdgeEndpoint>,
        bounds: &BucketBounds,
    ) {
        let key = build_key(&mut self.key, client, server, connection);
        let edge = match self.edges.get_mut(key) {
            Some(edge) => edge,
            None => self.edges.entry(key.into()).or_default(),
        };

        let weight = call_weight(caller, callee);
        edge.count = edge.count.saturating_add(weight);
        if caller.into_iter().chain(callee).any(|endpoint| endpoint.failed) {
            edge.failed = edge.failed.saturating_add(weight);
        }

        if let Some(caller) = caller {
            edge.client.add(ExemplarSpan { weight, ..caller.span }, bounds);
        }
        if let Some(callee) = callee {
            edge.server.add(ExemplarSpan { weight, ..callee.span }, bounds);
        }
    }

    /// Ends the current period and returns its edges.
    pub(super) fn end_period(&mut self, bounds: &BucketBounds) -> HashMap<LabelKey, EdgeStats> {
        // The tables are not reused, because each would keep the size of its busiest period.
        let expired = std::mem::replace(&mut self.previous, std::mem::take(&mut self.current));
        for caller in expired.callers.into_values().filter(|caller| !caller.is_paired) {
            self.record_unpaired(&caller, bounds);
        }

        self.addresses.clear_if_full();
        std::mem::take(&mut self.edges)
    }

    /// Counts a call for which no callee has arrived, if the caller names its peer.
    fn record_unpaired(&mut self, caller: &CallerSpan, bounds: &BucketBounds) {
        let host = caller.address.as_deref().and_then(PeerAddress::external_host);
        let Some(peer) = caller.peer.as_deref().or(host) else { return };

        let endpoint = Some(&caller.endpoint);
        let client = caller.endpoint.service.values();
        let server = caller.endpoint.service.peer_values(peer);
        self.record_edge(client, server, VIRTUAL, endpoint, endpoint, bounds);

        // The buffer still holds the key of that edge.
        if let Some(edge) = self.edges.get_mut(self.key.key()) {
            edge.is_named_by_address = host.is_some();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        [&self.current, &self.previous]
            .iter()
            .all(|period| period.callers.is_empty() && period.callees.is_empty())
    }
}

/// Merges the edges that differ only in namespaces and environments.
pub fn remove_scopes(edges: HashMap<LabelKey, EdgeStats>) -> HashMap<LabelKey, EdgeStats> {
    let mut merged: HashMap<LabelKey, EdgeStats> = HashMap::default();
    for (key, edge) in edges {
        let total = merged.entry(unscoped_key(&key)).or_default();
        total.count = total.count.saturating_add(edge.count);
        total.failed = total.failed.saturating_add(edge.failed);
        total.is_named_by_address |= edge.is_named_by_address;
        total.client.merge(edge.client);
        total.server.merge(edge.server);
    }
    merged
}

/// Returns the number of calls that an observed call represents. Spans of one trace are sampled by the same
/// randomness value, so the larger weight applies. Spans of two traces are sampled independently, so their
/// weights are multiplied.
fn call_weight(caller: Option<&EdgeEndpoint>, callee: Option<&EdgeEndpoint>) -> u64 {
    let [caller, callee] =
        [caller.or(callee), callee.or(caller)].map(|endpoint| endpoint.map(|endpoint| endpoint.span));
    match (caller, callee) {
        (Some(caller), Some(callee)) if caller.trace != callee.trace => {
            caller.weight.saturating_mul(callee.weight)
        }
        (Some(caller), Some(callee)) => caller.weight.max(callee.weight),
        _ => 1,
    }
}
