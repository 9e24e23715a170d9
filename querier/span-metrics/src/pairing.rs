//! Builds the service graph by pairing the spans at both ends of each call.
//!
//! Both spans of a call belong to one trace, so they are in the same shard's WAL. If a message is produced in
//! one trace and consumed in another, the WAL of the producer's shard also has a [`SpanLinkReceipt`] that
//! describes the consumer span.
//!
//! A span waits for its counterpart until the next period ends, and a producer for as many more periods as each
//! period end specifies. A client span that names its peer is then counted as a call, and any other span as
//! unpaired. A database call is counted immediately.
//!
//! In Zipkin, both spans of a call may have the same ID and the same parent. That parent is not the caller, so a
//! server span that may be from Zipkin first waits for a client span with its own ID.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::HashMap;
use smallvec::SmallVec;
use tricord_model::{SpanLinkReceipt, SpanView, TraceId};

use super::directory::KnownServices;
use super::durations::{BucketBounds, ExemplarSpan};
use super::edge_key::GraphNode;
use super::edges::{EdgeCounts, EdgeEndpoint};
use super::peers::{AddressTable, PeerName, database_server, peer_service};
use super::span::{SpanFields, kind};

/// Maximum number of waiting callers, and of waiting callees, per shard, tenant and period. Additional spans
/// can pair with the waiting spans, but are otherwise counted as if their wait had ended.
const MAX_WAITING_SPANS: usize = 100_000;
/// The parent ID under which root spans wait.
const NO_PARENT: [u8; 8] = [0; 8];

/// A client or producer span that waits for its callees.
#[derive(Debug)]
struct CallerSpan {
    endpoint: EdgeEndpoint,
    peer: Option<PeerName>,
    is_paired: bool,
    /// Whether a server span has the same ID. The children of that ID then belong to the server span.
    shares_id: bool,
}

impl CallerSpan {
    /// Counts the call to `callee`, unless this span only fetched the callee's message from a queue.
    fn pair(&mut self, callee: &EdgeEndpoint, counts: &mut EdgeCounts, bounds: &BucketBounds) {
        let caller = &self.endpoint;
        if callee.is_message && !caller.is_message && caller.service.name == callee.service.name {
            return;
        }

        self.is_paired = true;
        if let Some(PeerName::Address(address)) = &self.peer {
            address.record_service(&callee.service);
        }
        counts.record_pair(caller, callee, bounds);
    }

    /// Ends the wait, and counts the span if it has no callee.
    fn expire(&self, counts: &mut EdgeCounts, bounds: &BucketBounds) {
        if !self.is_paired {
            counts.record_lone_caller(&self.endpoint, self.peer.as_ref(), bounds);
        }
    }
}

/// A server or consumer span that waits for its caller.
#[derive(Debug)]
struct CalleeSpan {
    id: [u8; 8],
    endpoint: EdgeEndpoint,
    origin: CallOrigin,
    id_wait: SharedIdWait,
}

/// The meaning of the ID under which a callee waits.
#[derive(Debug)]
enum CallOrigin {
    /// The ID of the caller.
    Caller,
    /// The parent of a consumer that links to its producers. It is often a local span, and need not arrive.
    OptionalParent,
    /// The span is a root, and may name its client.
    Root(Option<Box<str>>),
}

/// The time for which a callee accepts only a client span with its own ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SharedIdWait {
    None,
    /// Until this period ends, which delays no count.
    ThisPeriod,
    /// Until the next period ends.
    NextPeriod,
}

impl CalleeSpan {
    /// Pairs the span with its parent, unless the parent's ID is shared. Returns whether it did.
    fn try_pair(
        &self,
        parent: Option<&mut CallerSpan>,
        counts: &mut EdgeCounts,
        bounds: &BucketBounds,
    ) -> bool {
        let Some(parent) = parent.filter(|parent| !parent.shares_id) else { return false };
        parent.pair(&self.endpoint, counts, bounds);
        true
    }

    /// Ends the wait without a caller.
    fn expire(&self, counts: &mut EdgeCounts, bounds: &BucketBounds) {
        match &self.origin {
            CallOrigin::Caller => counts.record_lone_callee(&self.endpoint),
            CallOrigin::OptionalParent => {}
            CallOrigin::Root(client) => counts.record_root(client.as_deref(), &self.endpoint, bounds),
        }
    }
}

/// Callers by their [`span_key`].
type Callers = HashMap<u128, CallerSpan>;

/// The spans of one period that wait for their counterparts.
#[derive(Debug, Default)]
struct WaitingSpans {
    callers: Callers,
    /// Keyed by the [`span_key`] of the parent or linked span.
    callees: HashMap<u128, SmallVec<[CalleeSpan; 1]>>,
    /// The number of producers among `callers`.
    producer_count: usize,
}

/// The counts of the current period, and the spans that wait to be paired.
#[derive(Debug, Default)]
pub(super) struct ServiceGraph {
    counts: EdgeCounts,
    current: WaitingSpans,
    previous: WaitingSpans,
    /// The producers of the periods before `previous`, newest first. The last period is not empty.
    late_producers: VecDeque<Callers>,
    addresses: AddressTable,
}

/// Combines a trace ID and a span ID into one key.
fn span_key(trace: &TraceId, span: [u8; 8]) -> u128 {
    u128::from_le_bytes(trace.0)
        ^ u128::from(u64::from_le_bytes(span)).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
}

/// Returns whether a span's times are whole microseconds, as all of Zipkin's are.
fn may_share_id(view: &SpanView<'_>) -> bool {
    view.start_ns.is_multiple_of(1000) && view.end_ns.is_multiple_of(1000)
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
            kind::SERVER => self.add_server(view, span, endpoint, bounds),
            _ => self.add_consumer(view, span, &endpoint, bounds),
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
        let callee = CalleeSpan {
            id: receipt.span_id,
            endpoint,
            origin: CallOrigin::Caller,
            id_wait: SharedIdWait::None,
        };
        self.add_callee(span_key(&receipt.producer_trace_id, receipt.producer_span_id), callee, bounds);
    }

    fn add_caller(
        &mut self,
        view: &SpanView<'_>,
        span: &SpanFields<'_>,
        endpoint: EdgeEndpoint,
        bounds: &BucketBounds,
    ) {
        let is_request = !endpoint.is_message;
        if is_request && let Some(server) = database_server(span) {
            return self.counts.record_database_call(&endpoint, &server, bounds);
        }

        let peer = match peer_service(span) {
            _ if !is_request => None,
            Some(name) => Some(PeerName::Service(Box::from(&*name))),
            None => self.addresses.intern(span, &endpoint.service).map(PeerName::Address),
        };
        let mut caller = CallerSpan { endpoint, peer, is_paired: false, shares_id: false };

        let id = span_key(&view.trace_id, view.span_id);
        let parent = span_key(&view.trace_id, span.parent.unwrap_or(NO_PARENT));
        let has_shareable_id = is_request && may_share_id(view);
        for period in [&mut self.current, &mut self.previous] {
            if let Some(children) = period.callees.get_mut(&id) {
                children.retain(|child| {
                    let is_callee = child.id_wait == SharedIdWait::None;
                    if is_callee {
                        caller.pair(&child.endpoint, &mut self.counts, bounds);
                    }
                    !is_callee
                });
                if children.is_empty() {
                    period.callees.remove(&id);
                }
            }

            if has_shareable_id
                && let Some(siblings) = period.callees.get_mut(&parent)
                && let Some(index) = siblings.iter().position(|sibling| sibling.id == view.span_id)
            {
                caller.shares_id = true;
                caller.pair(&siblings.swap_remove(index).endpoint, &mut self.counts, bounds);
            }
        }

        if self.current.callers.len() >= MAX_WAITING_SPANS {
            return caller.expire(&mut self.counts, bounds);
        }
        self.current.producer_count += usize::from(!is_request);
        if let Some(replaced) = self.current.callers.insert(id, caller) {
            replaced.expire(&mut self.counts, bounds);
        }
    }

    fn add_server(
        &mut self,
        view: &SpanView<'_>,
        span: &SpanFields<'_>,
        endpoint: EdgeEndpoint,
        bounds: &BucketBounds,
    ) {
        let mut id_wait = SharedIdWait::None;
        if may_share_id(view) {
            let id = span_key(&view.trace_id, view.span_id);
            if let Some(client) =
                self.current.callers.get_mut(&id).or_else(|| self.previous.callers.get_mut(&id))
            {
                client.shares_id = true;
                return client.pair(&endpoint, &mut self.counts, bounds);
            }

            // Most Zipkin tracers report a local address, and few other senders with such times do.
            id_wait =
                if span.has_local_address { SharedIdWait::NextPeriod } else { SharedIdWait::ThisPeriod };
        }

        let origin = match span.parent {
            Some(_) => CallOrigin::Caller,
            None => CallOrigin::Root(peer_service(span).map(|name| Box::from(&*name))),
        };
        let callee = CalleeSpan { id: view.span_id, endpoint, origin, id_wait };
        if span.parent.is_none() && id_wait == SharedIdWait::None {
            return callee.expire(&mut self.counts, bounds);
        }
        self.add_callee(span_key(&view.trace_id, span.parent.unwrap_or(NO_PARENT)), callee, bounds);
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
        let mut linked: SmallVec<[[u8; 8]; 4]> = linked.collect();
        linked.sort_unstable();
        linked.dedup();

        let parent = span.parent.filter(|parent| !linked.contains(parent));
        let parent_origin = if span.has_links { CallOrigin::OptionalParent } else { CallOrigin::Caller };
        let producers = linked.into_iter().map(|id| (id, CallOrigin::Caller));
        for (producer, origin) in producers.chain(parent.map(|id| (id, parent_origin))) {
            let callee = CalleeSpan {
                id: view.span_id,
                endpoint: endpoint.clone(),
                origin,
                id_wait: SharedIdWait::None,
            };
            self.add_callee(span_key(&view.trace_id, producer), callee, bounds);
        }
    }

    /// Counts the call if the span `parent` is its caller and was already seen. Otherwise the callee waits.
    fn add_callee(&mut self, parent: u128, callee: CalleeSpan, bounds: &BucketBounds) {
        let can_wait = self.current.callees.len() < MAX_WAITING_SPANS;
        if callee.id_wait == SharedIdWait::None || !can_wait {
            let late_periods = if callee.endpoint.is_message { self.late_producers.len() } else { 0 };
            let recent = [&mut self.current.callers, &mut self.previous.callers];
            let mut periods = recent.into_iter().chain(self.late_producers.iter_mut().take(late_periods));
            if let Some(caller) = periods.find_map(|callers| callers.get_mut(&parent)) {
                return caller.pair(&callee.endpoint, &mut self.counts, bounds);
            }
        }

        if can_wait {
            self.current.callees.entry(parent).or_default().push(callee);
        } else {
            callee.expire(&mut self.counts, bounds);
        }
    }

    /// Ends the current period and returns its counts. Producers keep waiting for at most `late_periods` periods
    /// longer than other spans.
    pub(super) fn end_period(
        &mut self,
        late_periods: usize,
        known: &mut KnownServices,
        bounds: &BucketBounds,
    ) -> EdgeCounts {
        // The tables are not reused, because each would keep the size of its busiest period.
        let mut expired = std::mem::replace(&mut self.previous, std::mem::take(&mut self.current));
        self.resolve_callees(&mut expired, bounds);
        self.addresses.entries().for_each(|address| known.share_address(address));

        let mut producers = Callers::default();
        for (id, caller) in expired.callers {
            if caller.endpoint.is_message {
                producers.insert(id, caller);
            } else {
                caller.expire(&mut self.counts, bounds);
            }
        }

        self.late_producers.push_front(producers);
        while self.late_producers.len() > late_periods
            || self.late_producers.back().is_some_and(Callers::is_empty)
        {
            for producer in self.late_producers.pop_back().unwrap_or_default().into_values() {
                producer.expire(&mut self.counts, bounds);
            }
        }

        self.addresses.end_period();
        self.counts.resolve_names(known);
        std::mem::take(&mut self.counts)
    }

    /// Counts the callees of the expired period, and those of the previous period whose wait for a shared ID ends.
    fn resolve_callees(&mut self, expired: &mut WaitingSpans, bounds: &BucketBounds) {
        let Self { counts, previous: WaitingSpans { callers, callees, .. }, .. } = self;
        for (id, children) in &expired.callees {
            for callee in children {
                let parent = expired.callers.get_mut(id).or_else(|| callers.get_mut(id));
                if !callee.try_pair(parent, counts, bounds) {
                    callee.expire(counts, bounds);
                }
            }
        }

        callees.retain(|id, children| {
            children.retain(|callee| match (callee.id_wait, &callee.origin) {
                (SharedIdWait::None, _) => true,
                (SharedIdWait::ThisPeriod, CallOrigin::Root(_)) => {
                    callee.expire(counts, bounds);
                    false
                }
                (SharedIdWait::ThisPeriod, _) => {
                    let parent = expired.callers.get_mut(id).or_else(|| callers.get_mut(id));
                    !callee.try_pair(parent, counts, bounds)
                }
                // The wait ends early if the parent expires.
                (SharedIdWait::NextPeriod, _) => {
                    !callee.try_pair(expired.callers.get_mut(id), counts, bounds)
                }
            });
            !children.is_empty()
        });
    }

    /// Returns the client and the peer of each call that still has no callee, and expires when this period ends.
    pub(super) fn expiring_calls(&self) -> impl Iterator<Item = (&GraphNode, &PeerName)> {
        let unpaired = self.previous.callers.values().filter(|caller| !caller.is_paired);
        unpaired.filter_map(|caller| Some((&*caller.endpoint.service, caller.peer.as_ref()?)))
    }

    /// Returns the number of producers that wait for consumers.
    pub(super) fn producer_count(&self) -> usize {
        let late: usize = self.late_producers.iter().map(Callers::len).sum();
        self.current.producer_count + self.previous.producer_count + late
    }

    /// Returns whether the graph has no state that later periods need.
    pub(super) fn is_empty(&self) -> bool {
        let is_idle = |period: &WaitingSpans| period.callers.is_empty() && period.callees.is_empty();
        is_idle(&self.current)
            && is_idle(&self.previous)
            && self.late_producers.is_empty()
            && !self.addresses.has_services()
    }
}
