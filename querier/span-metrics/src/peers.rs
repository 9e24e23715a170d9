//! Names the databases and external services that client spans call.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::HashMap;

use super::labels::{KeyBuffer, LabelKey, key_values};
use super::span::{PeerAttribute, SpanFields};

/// Maximum number of addresses per shard and tenant. A call to another address has no edge unless its callee
/// arrives.
const MAX_ADDRESSES: usize = 1_000;

fn first_attribute<'a>(span: &SpanFields<'a>, names: &[PeerAttribute]) -> Option<Cow<'a, str>> {
    names.iter().find_map(|name| span.peer(*name))
}

/// Returns the name that a span gives to the service at the other end of its call.
pub(super) fn peer_service<'a>(span: &SpanFields<'a>) -> Option<Cow<'a, str>> {
    first_attribute(span, &[PeerAttribute::Service, PeerAttribute::ServiceName])
}

/// Returns the name of the database's node in the graph, or `None` if the span is not a database call.
pub(super) fn database_server<'a>(span: &SpanFields<'a>) -> Option<Cow<'a, str>> {
    let name = first_attribute(span, &[PeerAttribute::DbNamespace, PeerAttribute::DbName]);
    let system = first_attribute(span, &[PeerAttribute::DbSystemName, PeerAttribute::DbSystem]);
    if name.is_none() && system.is_none() {
        return None;
    }

    if let Some(server) = peer_service(span).or_else(|| span.peer(PeerAttribute::ServerAddress)) {
        return Some(server);
    }
    if let Some(address) = span.peer(PeerAttribute::Address) {
        return Some(match span.peer(PeerAttribute::Port) {
            Some(port) => format!("{address}:{port}").into(),
            None => address,
        });
    }

    // Existing series are labeled with the database's name, so it has precedence over `net.peer.name`. A number,
    // such as the index of a Redis database, identifies nothing.
    match name {
        Some(name) if name.parse::<u32>().is_err() => Some(name),
        name => span.peer(PeerAttribute::NetPeerName).or(name).or(system),
    }
}

/// A host and port that client spans call.
#[derive(Debug)]
pub(super) struct PeerAddress {
    host: Box<str>,
    /// Whether a call to the address was paired with a server span.
    is_instrumented: AtomicBool,
}

impl PeerAddress {
    pub(super) fn mark_instrumented(&self) {
        self.is_instrumented.store(true, Ordering::Relaxed);
    }

    /// Returns the host, unless a service at the address sends spans. If one of its spans is late or lost, such
    /// a service must not appear a second time under its address.
    pub(super) fn external_host(&self) -> Option<&str> {
        (!self.is_instrumented.load(Ordering::Relaxed)).then_some(&*self.host)
    }
}

/// Interner of the addresses that client spans have called.
#[derive(Debug, Default)]
pub(super) struct AddressTable {
    addresses: HashMap<LabelKey, Arc<PeerAddress>>,
    key: KeyBuffer,
}

impl AddressTable {
    /// Returns the address that a client span calls, or `None` if it has none or the table is full.
    pub(super) fn intern(&mut self, span: &SpanFields<'_>) -> Option<Arc<PeerAddress>> {
        let host = first_attribute(span, &[PeerAttribute::ServerAddress, PeerAttribute::NetPeerName])?;
        let port = span.peer(PeerAttribute::ServerPort).unwrap_or_default();
        let key = self.key.begin(host.as_bytes()).push(port.as_bytes()).key();
        if let Some(address) = self.addresses.get(key) {
            return Some(Arc::clone(address));
        }
        if self.addresses.len() >= MAX_ADDRESSES {
            return None;
        }

        // The host in the key is truncated to the maximum length of a label value.
        let host = key_values(key).next()?.into();
        let address = Arc::new(PeerAddress { host, is_instrumented: AtomicBool::new(false) });
        self.addresses.insert(key.into(), Arc::clone(&address));
        Some(address)
    }

    /// Empties a full table, so that addresses that are no longer called do not keep new ones out.
    pub(super) fn clear_if_full(&mut self) {
        if self.addresses.len() >= MAX_ADDRESSES {
            self.addresses = HashMap::default();
        }
    }
}
