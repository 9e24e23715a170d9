//! Builds the service graph by pairing the spans at both ends of each call.
//!
//! Both spans of a call belong to one trace, so they are in the same shard's WAL. If a message is consumed in
//! another trace than the one that produced it, the producer's WAL has a receipt for the consumer.
//!
//! A span waits for its counterpart until the next period ends. A call to an uninstrumented service is
//! counted at that point. A database call is counted immediately.

use std::borrow::Cow;
use std::sync::Arc;

use foldhash::HashMap;
use smallvec::SmallVec;
use tricord_model::{Receipt, SpanView, TraceId};

use super::durations::{Bounds, Durations, Example};
use super::labels::{Key, KeyBuffer};
use super::span::{Peer, Span, kind};

/// Maximum number of waiting callers, and of waiting callees, per shard, tenant and period. Additional spans
/// can pair with the waiting spans but do not wait themselves.
const MAX_WAITING: usize = 100_000;
/// The client name for calls from outside the system.
const USER: &str = "user";
const DATABASE: &str = "database";
const MESSAGING: &str = "messaging_system";
const VIRTUAL: &str = "virtual_node";

const DATABASE_NAMES: [Peer; 4] = [Peer::Namespace, Peer::Name, Peer::SystemName, Peer::System];

/// Statistics of the calls from one service to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Edge {
    pub(super) count: u64,
    pub(super) failed: u64,
    /// Durations as measured by the client.
    pub(super) client: Durations,
    /// Durations as measured by the server.
    pub(super) server: Durations,
}

/// The span at one end of a call.
#[derive(Clone, Debug)]
struct Half {
    service: Arc<str>,
    span: Example,
    failed: bool,
    is_message: bool,
}

impl Half {
    /// Returns whether this span fetched the message that `callee` processes from a queue, instead of
    /// producing it.
    fn fetches(&self, called: &Self) -> bool {
        called.is_message && !self.is_message && self.service == called.service
    }
}

/// A client or producer span that waits for its callees.
#[derive(Clone, Debug)]
struct Caller {
    half: Half,
    /// The `peer.service` attribute, if the span has one.
    peer: Option<Arc<str>>,
    is_answered: bool,
}

/// The spans that one caller has called, each with its span ID.
type Called = SmallVec<[([u8; 8], Half); 1]>;

/// The spans of one period that wait for their counterparts.
#[derive(Debug, Default)]
struct Waiting {
    callers: HashMap<u128, Caller>,
    /// Keyed by the caller's [`span_key`].
    called: HashMap<u128, Called>,
}

/// The edges of the current period, keyed by client, server and connection type, and the spans that wait to
/// be paired.
#[derive(Debug, Default)]
pub(super) struct Edges {
    edges: HashMap<Key, Edge>,
    now: Waiting,
    before: Waiting,
    key: KeyBuffer,
}

/// Combines a trace ID and a span ID into one key.
fn number(trace: &TraceId, span: [u8; 8]) -> u128 {
    u128::from_le_bytes(trace.0)
        ^ u128::from(u64::from_le_bytes(span)).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
}

impl Edges {
    /// Adds a span. Only client, server, producer and consumer spans affect the graph.
    pub(super) fn add(
        &mut self,
        view: &SpanView<'_>,
        span: &Span<'_>,
        example: Example,
        service: &Arc<str>,
        bounds: &Bounds,
    ) {
        if !(kind::SERVER..=kind::CONSUMER).contains(&span.kind) {
            return;
        }
        let half = Half {
            service: Arc::clone(service),
            span: example,
            failed: span.failed(),
            is_message: matches!(span.kind, kind::PRODUCER | kind::CONSUMER),
        };
        match span.kind {
            kind::CLIENT | kind::PRODUCER => self.calls(view, span, half, bounds),
            _ => self.is_called(view, span, half, bounds),
        }
    }

    /// Adds a receipt for a message that was consumed in another trace.
    pub(super) fn add_receipt(&mut self, receipt: &Receipt<'_>, service: Arc<str>, bounds: &Bounds) {
        let span = Example {
            ns: receipt.end_ns.saturating_sub(receipt.start_ns),
            trace: receipt.trace_id,
            at_ms: (receipt.end_ns / 1_000_000) as i64,
            weight: receipt.weight,
        };
        let half = Half { service, span, failed: receipt.failed, is_message: true };
        let sender = number(&receipt.sender_trace, receipt.sender);
        if !self.answers(sender, &half, bounds) {
            self.wait(sender, receipt.span_id, half);
        }
    }

    fn calls(&mut self, view: &SpanView<'_>, span: &Span<'_>, half: Half, bounds: &Bounds) {
        let database = if half.is_message { None } else { first(span, &DATABASE_NAMES) };
        if let Some(name) = database {
            let server = server_of(span).unwrap_or(name);
            let (client, server) = (Arc::clone(&half.service), server.into_owned());
            return self.count(&client, &server, DATABASE, Some(&half), Some(&half), bounds);
        }
        let id = number(&view.trace_id, view.span_id);
        let mut called: SmallVec<[Half; 1]> = SmallVec::new();
        let parent = span.parent.filter(|_| span.may_share_id);
        let parent = parent.map(|parent| number(&view.trace_id, parent));
        for of in [&mut self.now, &mut self.before] {
            called.extend(of.called.remove(&id).into_iter().flatten().map(|(_, half)| half));
            // A caller and a callee that share a span ID also have the same parent.
            if let Some(siblings) = parent.and_then(|parent| of.called.get_mut(&parent)) {
                siblings.retain(|(id, half)| {
                    let is_other_half = *id == view.span_id;
                    called.extend(is_other_half.then(|| half.clone()));
                    !is_other_half
                });
            }
        }
        called.retain(|other| !half.fetches(other));
        for other in &called {
            self.pair(&half, other, bounds);
        }
        // Use only `peer.service`. With addresses, a server whose spans arrive late would appear as a
        // separate service.
        if self.now.callers.len() < MAX_WAITING {
            let peer = span.peer(Peer::Service).filter(|_| !half.is_message).map(|peer| Arc::from(&*peer));
            self.now.callers.insert(id, Caller { half, peer, is_answered: !called.is_empty() });
        }
    }

    fn is_called(&mut self, view: &SpanView<'_>, span: &Span<'_>, half: Half, bounds: &Bounds) {
        if half.is_message {
            return self.takes(view, span, &half, bounds);
        }
        let parent = span.parent.map(|parent| number(&view.trace_id, parent));
        let own = span.may_share_id.then(|| number(&view.trace_id, view.span_id));
        if parent.into_iter().chain(own).any(|id| self.answers(id, &half, bounds)) {
            return;
        }
        match parent {
            Some(parent) => self.wait(parent, view.span_id, half),
            None => {
                let client = span.peer(Peer::Service).unwrap_or(USER.into());
                let server = Arc::clone(&half.service);
                self.count(&client, &server, VIRTUAL, None, Some(&half), bounds);
            }
        }
    }

    /// Adds a consumer span. It may refer to its producers through links instead of its parent. Each message
    /// is counted.
    fn takes(&mut self, view: &SpanView<'_>, span: &Span<'_>, half: &Half, bounds: &Bounds) {
        let linked = span.links().filter(|(trace, _)| *trace == view.trace_id.0).map(|(_, id)| id);
        let mut senders: SmallVec<[[u8; 8]; 4]> = span.parent.into_iter().chain(linked).collect();
        senders.sort_unstable();
        // The parent may also be among the links.
        senders.dedup();
        let senders = senders.into_iter().map(|sender| number(&view.trace_id, sender));
        let unknown: SmallVec<[u128; 4]> = senders.filter(|id| !self.answers(*id, half, bounds)).collect();
        for sender in unknown {
            self.wait(sender, view.span_id, half.clone());
        }
    }

    /// Counts the call if its caller was already seen. Returns whether the caller was found.
    fn answers(&mut self, caller: u128, called: &Half, bounds: &Bounds) -> bool {
        let (now, before) = (&mut self.now.callers, &mut self.before.callers);
        let Some(caller) = now.get_mut(&caller).or_else(|| before.get_mut(&caller)) else { return false };
        if !caller.half.fetches(called) {
            caller.is_answered = true;
            let caller = caller.half.clone();
            self.pair(&caller, called, bounds);
        }
        true
    }

    /// Stores a callee until its caller arrives.
    fn wait(&mut self, caller: u128, id: [u8; 8], called: Half) {
        if self.now.called.len() < MAX_WAITING {
            self.now.called.entry(caller).or_default().push((id, called));
        }
    }

    fn pair(&mut self, caller: &Half, called: &Half, bounds: &Bounds) {
        let is_message = caller.is_message || called.is_message;
        let connection = if is_message { MESSAGING } else { "" };
        let (client, server) = (Arc::clone(&caller.service), Arc::clone(&called.service));
        self.count(&client, &server, connection, Some(caller), Some(called), bounds);
    }

    fn count(
        &mut self,
        client: &str,
        server: &str,
        connection: &str,
        caller: Option<&Half>,
        called: Option<&Half>,
        bounds: &Bounds,
    ) {
        let key = self.key.begin(client.as_bytes()).push(server.as_bytes()).push(connection.as_bytes()).key();
        let edge = match self.edges.get_mut(key) {
            Some(edge) => edge,
            None => self.edges.entry(key.into()).or_default(),
        };
        let weight = weight(caller, called);
        edge.count = edge.count.saturating_add(weight);
        if caller.into_iter().chain(called).any(|half| half.failed) {
            edge.failed = edge.failed.saturating_add(weight);
        }
        if let Some(caller) = caller {
            edge.client.add(Example { weight, ..caller.span }, bounds);
        }
        if let Some(called) = called {
            edge.server.add(Example { weight, ..called.span }, bounds);
        }
    }

    /// Ends the current period and returns its edges.
    pub(super) fn end(&mut self, bounds: &Bounds) -> HashMap<Key, Edge> {
        let mut past = std::mem::replace(&mut self.before, std::mem::take(&mut self.now));
        for (_, caller) in past.callers.drain().filter(|(_, caller)| !caller.is_answered) {
            if let Some(peer) = &caller.peer {
                let half = Some(&caller.half);
                self.count(&caller.half.service, peer, VIRTUAL, half, half, bounds);
            }
        }
        past.called.clear();
        // Reuse the allocations, which are about the size that the next period needs.
        self.now = past;
        std::mem::take(&mut self.edges)
    }

    pub(super) fn is_empty(&self) -> bool {
        [&self.now, &self.before].iter().all(|of| of.callers.is_empty() && of.called.is_empty())
    }
}

/// Returns the number of calls that an observed call represents. Spans of one trace are sampled by the same
/// randomness value, so the larger weight applies. Spans of two traces are sampled independently, so their
/// weights are multiplied.
fn weight(caller: Option<&Half>, called: Option<&Half>) -> u64 {
    let [caller, called] = [caller.or(called), called.or(caller)].map(|half| half.map(|half| half.span));
    match (caller, called) {
        (Some(caller), Some(called)) if caller.trace != called.trace => {
            caller.weight.saturating_mul(called.weight)
        }
        (Some(caller), Some(called)) => caller.weight.max(called.weight),
        _ => 1,
    }
}

fn first<'a>(span: &Span<'a>, names: &[Peer]) -> Option<Cow<'a, str>> {
    names.iter().find_map(|name| span.peer(*name))
}

/// Returns the database server that a client span names.
fn server_of<'a>(span: &Span<'a>) -> Option<Cow<'a, str>> {
    first(span, &[Peer::Service, Peer::Server]).or_else(|| {
        let address = span.peer(Peer::Address)?;
        Some(match span.peer(Peer::Port) {
            Some(port) => format!("{address}:{port}").into(),
            None => address,
        })
    })
}
