//! Counts the calls of the service graph by edge, and the spans that belong to no edge.

use std::sync::Arc;

use foldhash::{HashMap, HashSet};

use super::directory::KnownServices;
use super::durations::{BucketBounds, DurationHistogram, ExemplarSpan};
use super::edge_key::{GraphNode, build_key, parse_key, unscoped_key};
use super::labels::{KeyBuffer, LabelKey};
use super::peers::PeerName;

/// The client name for calls from outside the system.
const USER: &str = "user";
const DATABASE: &str = "database";
const MESSAGING: &str = "messaging_system";
const VIRTUAL: &str = "virtual_node";
/// The connection type of a call that names its service but has no callee, until [`EdgeCounts::resolve_names`].
const UNRESOLVED: &str = "unresolved";
/// The [`GraphNode::values`] of the missing end of an unpaired span.
const NO_NODE: [&str; 3] = [""; 3];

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

impl EdgeStats {
    fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.failed = self.failed.saturating_add(other.failed);
        self.is_named_by_address |= other.is_named_by_address;
        self.client.merge(other.client);
        self.server.merge(other.server);
    }
}

/// The span at one end of a call.
#[derive(Clone, Debug)]
pub(super) struct EdgeEndpoint {
    pub(super) service: Arc<GraphNode>,
    pub(super) span: ExemplarSpan,
    pub(super) failed: bool,
    pub(super) is_message: bool,
}

/// The service graph's counts for one period. The keys are those of [`build_key`].
#[derive(Debug, Default)]
pub(super) struct EdgeCounts {
    pub(super) edges: HashMap<LabelKey, EdgeStats>,
    /// The spans that are in no edge. Each key has only a client or only a server.
    pub(super) unpaired: HashMap<LabelKey, u64>,
    /// The edges to virtual nodes whose calls were counted for a known service.
    pub(super) replaced_edges: HashSet<LabelKey>,
    key: KeyBuffer,
}

impl EdgeCounts {
    pub(super) fn record_pair(
        &mut self,
        caller: &EdgeEndpoint,
        callee: &EdgeEndpoint,
        bounds: &BucketBounds,
    ) {
        let is_message = caller.is_message || callee.is_message;
        let connection = if is_message { MESSAGING } else { "" };
        let client = caller.service.values();
        let server = callee.service.values();
        self.record_edge(client, server, connection, Some(caller), Some(callee), bounds);
    }

    pub(super) fn record_database_call(
        &mut self,
        caller: &EdgeEndpoint,
        server: &str,
        bounds: &BucketBounds,
    ) {
        let client = caller.service.values();
        let server = caller.service.peer_values(server);
        self.record_edge(client, server, DATABASE, Some(caller), Some(caller), bounds);
    }

    /// Counts a call from outside the system.
    pub(super) fn record_root(&mut self, client: Option<&str>, callee: &EdgeEndpoint, bounds: &BucketBounds) {
        let client = callee.service.peer_values(client.unwrap_or(USER));
        self.record_edge(client, callee.service.values(), VIRTUAL, None, Some(callee), bounds);
    }

    /// Counts a span for which no callee has arrived: as a call if it names its peer, and otherwise as unpaired.
    pub(super) fn record_lone_caller(
        &mut self,
        caller: &EdgeEndpoint,
        peer: Option<&PeerName>,
        bounds: &BucketBounds,
    ) {
        let client = caller.service.values();
        let address = match peer {
            Some(PeerName::Address(address)) => address,
            Some(PeerName::Service(name)) => {
                let server = caller.service.peer_values(name);
                return self.record_edge(client, server, UNRESOLVED, Some(caller), Some(caller), bounds);
            }
            None => return self.record_unpaired(client, NO_NODE, caller),
        };

        let server = caller.service.peer_values(address.host());
        if let Some(service) = address.service() {
            self.replaced_edges.insert(build_key(&mut self.key, client, server, VIRTUAL).into());
            return self.record_edge(client, service.values(), "", Some(caller), None, bounds);
        }

        self.record_edge(client, server, VIRTUAL, Some(caller), Some(caller), bounds);
        // The buffer still holds the key of that edge.
        if let Some(edge) = self.edges.get_mut(self.key.key()) {
            edge.is_named_by_address = true;
        }
    }

    /// Adds the servers of this period to `known`. Then moves each call that names its service but has no callee to
    /// the edge of that service if it is known, and otherwise to a virtual node.
    pub(super) fn resolve_names(&mut self, known: &mut KnownServices) {
        let is_unresolved = |key: &LabelKey, edge: &mut EdgeStats| {
            let (_, server, connection) = parse_key(key);
            let is_from_outside = connection == VIRTUAL && edge.client.count == 0;
            if connection.is_empty() || is_from_outside {
                known.record_service(server);
            }
            connection == UNRESOLVED
        };
        let unresolved: Vec<(LabelKey, EdgeStats)> = self.edges.extract_if(is_unresolved).collect();

        for (key, mut edge) in unresolved {
            let (client, peer, _) = parse_key(&key);
            let mut resolved: LabelKey = build_key(&mut self.key, client, peer, VIRTUAL).into();

            let [name, _, environment] = peer;
            if let Some(namespace) = known.find_namespace(name, environment) {
                self.replaced_edges.insert(resolved);
                resolved = build_key(&mut self.key, client, [name, namespace, environment], "").into();
                edge.server = DurationHistogram::default();
                // The service stays known for as long as it is called.
                known.record_service(parse_key(&resolved).1);
            }
            self.edges.entry(resolved).or_default().merge(edge);
        }
    }

    /// Counts a span for which no caller has arrived.
    pub(super) fn record_lone_callee(&mut self, callee: &EdgeEndpoint) {
        self.record_unpaired(NO_NODE, callee.service.values(), callee);
    }

    fn record_unpaired(&mut self, client: [&str; 3], server: [&str; 3], endpoint: &EdgeEndpoint) {
        let connection = if endpoint.is_message { MESSAGING } else { "" };
        let key = build_key(&mut self.key, client, server, connection);
        let count = match self.unpaired.get_mut(key) {
            Some(count) => count,
            None => self.unpaired.entry(key.into()).or_default(),
        };
        *count = count.saturating_add(endpoint.span.weight);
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
}

/// Merges the edges that differ only in namespaces and environments.
pub fn remove_scopes(edges: HashMap<LabelKey, EdgeStats>) -> HashMap<LabelKey, EdgeStats> {
    let mut merged: HashMap<LabelKey, EdgeStats> = HashMap::default();
    for (key, edge) in edges {
        merged.entry(unscoped_key(&key)).or_default().merge(edge);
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
