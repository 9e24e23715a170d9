//! Names the databases and external services that client spans call.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use foldhash::HashMap;

use super::edge_key::GraphNode;
use super::labels::{KeyBuffer, LabelKey, key_values};
use super::span::{PeerAttribute, SpanFields};

/// Maximum number of cached addresses per shard and tenant.
const MAX_ADDRESSES: usize = 1_000;
/// Number of periods without a call after which a tenant's addresses are no longer needed.
const MAX_IDLE_PERIODS: u32 = 240;

fn first_attribute<'a>(span: &SpanFields<'a>, names: &[PeerAttribute]) -> Option<Cow<'a, str>> {
    names.iter().find_map(|name| span.peer(*name))
}

/// Returns the name that a span gives to the service at the other end of its call.
pub(super) fn peer_service<'a>(span: &SpanFields<'a>) -> Option<Cow<'a, str>> {
    first_attribute(span, &[PeerAttribute::Service, PeerAttribute::ServiceName])
}

/// Returns the host that a span calls.
fn peer_host<'a>(span: &SpanFields<'a>) -> Option<Cow<'a, str>> {
    first_attribute(span, &[PeerAttribute::ServerAddress, PeerAttribute::NetPeerName])
}

/// Returns the name of the database's node in the graph, or `None` if the span is not a database call.
pub(super) fn database_server<'a>(span: &SpanFields<'a>) -> Option<Cow<'a, str>> {
    let name = first_attribute(span, &[PeerAttribute::DbNamespace, PeerAttribute::DbName]);
    let system = first_attribute(span, &[PeerAttribute::DbSystemName, PeerAttribute::DbSystem]);
    if name.is_none() && system.is_none() {
        return None;
    }

    if let Some(server) = peer_service(span).or_else(|| peer_host(span)) {
        return Some(server);
    }
    if let Some(address) = span.peer(PeerAttribute::Address) {
        return Some(match span.peer(PeerAttribute::Port) {
            Some(port) => format!("{address}:{port}").into(),
            None => address,
        });
    }
    name.or(system)
}

/// The peer that a client span names.
#[derive(Debug)]
pub(super) enum PeerName {
    Service(Box<str>),
    Address(Arc<PeerAddress>),
}

/// A host and port that client spans call.
#[derive(Debug)]
pub(super) struct PeerAddress {
    /// The host and port, and the namespace and environment of the callers.
    pub(super) key: LabelKey,
    /// The first service whose span was paired with a call to the address.
    service: OnceLock<Arc<GraphNode>>,
    /// Whether another service has also responded, as happens if the address is a gateway.
    is_ambiguous: AtomicBool,
}

impl PeerAddress {
    pub(super) fn new(key: &[u8]) -> Self {
        Self { key: key.into(), service: OnceLock::new(), is_ambiguous: AtomicBool::new(false) }
    }

    pub(super) fn host(&self) -> &str {
        key_values(&self.key).next().unwrap_or_default()
    }

    /// Records that `service` responded to a call to the address.
    pub(super) fn record_service(&self, service: &Arc<GraphNode>) {
        if self.service.get_or_init(|| Arc::clone(service)).values() != service.values() {
            self.is_ambiguous.store(true, Ordering::Relaxed);
        }
    }

    /// Adds the services that have responded to the calls of another shard.
    pub(super) fn merge(&self, other: &Self) {
        if let Some(service) = other.service.get() {
            self.record_service(service);
        }
        self.is_ambiguous.fetch_or(other.is_ambiguous.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    pub(super) fn has_responded(&self) -> bool {
        self.service.get().is_some()
    }

    /// Returns the only service that has responded. If it is down or loses a span, it must not appear a second time
    /// under its address.
    pub(super) fn service(&self) -> Option<&Arc<GraphNode>> {
        self.service.get().filter(|_| !self.is_ambiguous.load(Ordering::Relaxed))
    }
}

/// Interner of the addresses that client spans have called.
#[derive(Debug, Default)]
pub(super) struct AddressTable {
    addresses: HashMap<LabelKey, Arc<PeerAddress>>,
    idle_periods: u32,
    key: KeyBuffer,
}

impl AddressTable {
    /// Returns the address that a span of `client` calls, or `None` if it has none. A short host name is a different
    /// address in each namespace and environment.
    pub(super) fn intern(&mut self, span: &SpanFields<'_>, client: &GraphNode) -> Option<Arc<PeerAddress>> {
        let host = peer_host(span)?;
        let port = span.peer(PeerAttribute::ServerPort).unwrap_or_default();
        self.key.begin(host.as_bytes()).push(port.as_bytes());
        let key = self.key.push(client.namespace.as_bytes()).push(client.environment.as_bytes()).key();

        self.idle_periods = 0;
        if let Some(address) = self.addresses.get(key) {
            return Some(Arc::clone(address));
        }

        let address = Arc::new(PeerAddress::new(key));
        if self.addresses.len() < MAX_ADDRESSES {
            self.addresses.insert(key.into(), Arc::clone(&address));
        }
        Some(address)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Arc<PeerAddress>> {
        self.addresses.values()
    }

    /// Empties a table that is full or idle, so that addresses that are no longer called do not keep new ones out.
    pub(super) fn end_period(&mut self) {
        self.idle_periods = self.idle_periods.saturating_add(1);
        if self.addresses.len() >= MAX_ADDRESSES || self.idle_periods > MAX_IDLE_PERIODS {
            self.addresses = HashMap::default();
        }
    }

    /// Returns whether the service of any address is known.
    pub(super) fn has_services(&self) -> bool {
        self.addresses.values().any(|address| address.service().is_some())
    }
}
