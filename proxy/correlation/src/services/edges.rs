//! Calls between services, from the service graph metrics.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join;
use tricord_fragment::operation_stats::{
    OperationField, OperationKey, OperationOutcome, OperationRole, OperationStatsQuery,
};
use tricord_model::{Labels, Signal};
use tricord_promql::value::EvalGrid;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::{CatalogEntry, resolve_labels};

use crate::period::Period;
use crate::remote_calls::RemoteCallees;
use crate::resource::ServiceId;
use crate::service_graph::{
    EDGE_LABELS, FAILED_REQUESTS_METRIC, REQUESTS_METRIC, edge_labels, finite_values, read_endpoints,
};
use crate::session::CorrelationSession;

pub(super) const DATABASE: &str = "database";
pub(super) const MESSAGING_SYSTEM: &str = "messaging_system";
const VIRTUAL_NODE: &str = "virtual_node";
/// The maximum age of the sample that gives a counter's value at the start of the period.
const LOOKBACK_MS: i64 = 5 * 60_000;
/// With more spans than this, the calls between clusters are extrapolated from a sample.
const MAX_REMOTE_CALL_SPANS: u64 = 1_000_000;
/// The span attributes from which the service graph takes the name of a peer.
const PEER_ATTRIBUTES: [(OperationField, &str); 6] = [
    (OperationField::PeerService, "peer.service"),
    (OperationField::PeerService, "service.peer.name"),
    (OperationField::Address, "server.address"),
    (OperationField::Address, "net.peer.name"),
    (OperationField::DatabaseSystem, "db.system"),
    (OperationField::DatabaseSystem, "db.system.name"),
];

/// The calls from one service to another service, a database or a peer that sends no spans.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ServiceEdge {
    /// The caller or producer.
    pub(crate) client: ServiceId,
    /// The callee or consumer.
    pub(crate) server: ServiceId,
    /// Empty for a direct call, or else `database`, `messaging_system` or `virtual_node`.
    pub(super) connection_type: String,
    /// `None` if the edge comes from a sample of traces.
    pub(crate) counts: Option<CallCounts>,
}

/// The calls of an edge in a period.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct CallCounts {
    /// The number of calls that were counted in the period, by the arrival time of their spans.
    pub(crate) requests: f64,
    /// The number of those calls that failed.
    pub(super) errors: f64,
}

/// The increase of the service graph counters in a period.
#[derive(Default)]
pub(crate) struct EdgeCounters {
    requests: Vec<(Labels, f64)>,
    errors: Vec<(Labels, f64)>,
    /// The servers in other clusters, by the client and the peer name of the virtual edges that they replace.
    replaced: BTreeMap<(ServiceId, String), ServiceId>,
}

pub(super) async fn query_counters(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<EdgeCounters, Error> {
    let (mut counters, errors) = try_join(
        query_request_counters(session, period),
        query_increase(session, FAILED_REQUESTS_METRIC, period),
    )
    .await?;
    counters.errors.extend(errors.into_iter().filter(|(labels, _)| !is_replaced(labels, &counters.replaced)));
    Ok(counters)
}

/// Like [`query_counters`], without the errors within a cluster.
pub(crate) async fn query_request_counters(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<EdgeCounters, Error> {
    let requests = query_increase(session, REQUESTS_METRIC, period).await?;
    if requests.iter().any(|(labels, _)| labels.get("server").is_none()) {
        session.warn(
            "some calls are missing from the service graph; raise querier.span_metrics.max_label_sets"
                .to_owned(),
        );
    }

    let mut counters = EdgeCounters::default();
    if session.has_remote_members() {
        let remote = count_remote_calls(session, period).await;
        counters = session.skip_over_limit("calls between clusters", remote)?.unwrap_or_default();
    }
    counters
        .requests
        .extend(requests.into_iter().filter(|(labels, _)| !is_replaced(labels, &counters.replaced)));
    Ok(counters)
}

/// Counts the calls between the clusters of a federation in their spans. The service graph of the caller's cluster has
/// at most a virtual edge for them, because it never receives their server spans.
async fn count_remote_calls(session: &CorrelationSession<'_>, period: Period) -> Result<EdgeCounters, Error> {
    let query = OperationStatsQuery {
        start_ns: period.start_ns().unsigned_abs(),
        step_ns: period.end_ns().abs_diff(period.start_ns()),
        steps: 1,
        attributes: PEER_ATTRIBUTES.map(|(field, name)| (field, name.to_owned())).into(),
        ..OperationStatsQuery::default()
    };
    let samples = session.read_operations(query, MAX_REMOTE_CALL_SPANS).await?;
    let callees = RemoteCallees::load(session, samples.iter().collect()).await?;

    let identify = |resource: &Labels| ServiceId::from(&resolve_labels(Signal::Traces, resource));
    let peers = |key: &OperationKey| -> Vec<(ServiceId, String)> {
        key.fields.iter().map(|peer| (identify(&key.resource), peer.text.to_string())).collect()
    };
    let remote_server = |key: &OperationKey| Some(identify(&callees.get(key)?.callee.service));

    let mut counters = EdgeCounters::default();
    for (key, _) in samples.iter().flat_map(|sample| &sample.stats.operations) {
        if let Some(server) = remote_server(key) {
            counters.replaced.extend(peers(key).into_iter().map(|peer| (peer, server.clone())));
        }
    }

    for sample in &samples {
        let calls = sample.stats.operations.iter();
        for (key, operation) in
            calls.filter(|(key, _)| key.role == OperationRole::Call && key.callee.is_none())
        {
            // Calls to a service that is down have no server span in any cluster.
            let usual_server = || peers(key).iter().find_map(|peer| counters.replaced.get(peer)).cloned();
            let Some(server) = remote_server(key).or_else(usual_server) else { continue };
            let labels = edge_labels(&identify(&key.resource), &server);

            let count = operation.cells.iter().map(|cell| cell.count as f64 * sample.scale).sum();
            if key.outcome != OperationOutcome::Success {
                counters.errors.push((labels.clone(), count));
            }
            counters.requests.push((labels, count));
        }
    }
    Ok(counters)
}

fn is_replaced(labels: &Labels, replaced: &BTreeMap<(ServiceId, String), ServiceId>) -> bool {
    labels.get("connection_type") == Some(VIRTUAL_NODE)
        && read_endpoints(labels)
            .is_some_and(|(client, server)| replaced.contains_key(&(client, server.name)))
}

async fn query_increase(
    session: &CorrelationSession<'_>,
    metric: &str,
    period: Period,
) -> Result<Vec<(Labels, f64)>, Error> {
    // `anchored` subtracts the last sample before the period, and does not extrapolate. It therefore counts
    // the first increment of a counter whose initial zero is before the period.
    let query =
        format!("sum by ({EDGE_LABELS}) (increase({metric}[{}ms] anchored)) > 0", period.duration_ms());
    let grid = EvalGrid { step_ms: LOOKBACK_MS, ..EvalGrid::instant(period.end_ms) };
    let columns = session.evaluate_promql(&query, grid).await?;
    Ok(finite_values(columns).collect())
}

/// Returns the edges that had calls, sorted by client, server and connection type.
pub(crate) fn resolve_edges(entries: &[CatalogEntry], counters: &EdgeCounters) -> Vec<ServiceEdge> {
    let resolver = EndpointResolver::new(entries);
    let mut totals: BTreeMap<(ServiceId, ServiceId, &str), [f64; 2]> = BTreeMap::new();
    for (index, series) in [&counters.requests, &counters.errors].into_iter().enumerate() {
        for (labels, value) in series {
            let connection_type = labels.get("connection_type").unwrap_or_default();
            if let Some((client, server)) = resolver.resolve_edge(labels, connection_type) {
                totals.entry((client, server, connection_type)).or_default()[index] += value;
            }
        }
    }
    let edges =
        totals.into_iter().map(|((client, server, connection_type), [requests, errors])| ServiceEdge {
            client,
            server,
            connection_type: connection_type.to_owned(),
            counts: Some(CallCounts { requests: requests.max(errors), errors }),
        });
    edges.collect()
}

/// Finds the service at one end of an edge.
#[derive(Default)]
struct EndpointResolver<'a> {
    /// The services with spans, by the identity that their spans declare.
    by_declared_id: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    with_spans: BTreeMap<&'a str, BTreeSet<ServiceId>>,
    without_spans: BTreeMap<&'a str, BTreeSet<ServiceId>>,
}

fn only<'a>(mut services: impl Iterator<Item = &'a ServiceId>) -> Option<ServiceId> {
    services.next().filter(|_| services.next().is_none()).cloned()
}

impl<'a> EndpointResolver<'a> {
    fn new(entries: &'a [CatalogEntry]) -> Self {
        let mut resolver = Self::default();
        for entry in entries.iter().filter(|entry| !entry.resource.service.is_empty()) {
            let (name, service) = (entry.resource.service.as_str(), ServiceId::from(&entry.resource));
            if entry.signal == Signal::Traces {
                let declared = ServiceId::from(&resolve_labels(entry.signal, &entry.labels));
                resolver.by_declared_id.entry(declared).or_default().insert(service.clone());
                resolver.with_spans.entry(name).or_default().insert(service);
            } else if !entry.is_span_metrics() {
                resolver.without_spans.entry(name).or_default().insert(service);
            }
        }
        resolver
    }

    /// Returns the client and the server. Overflow series have no server, and result in `None`.
    fn resolve_edge(&self, labels: &Labels, connection_type: &str) -> Option<(ServiceId, ServiceId)> {
        let (client, server) = read_endpoints(labels)?;
        if connection_type != DATABASE && connection_type != VIRTUAL_NODE {
            return Some((self.resolve(&client).unwrap_or(client), self.resolve(&server).unwrap_or(server)));
        }
        // One end sends no spans. It is in the environment of the other end.
        let is_client_peer =
            connection_type == VIRTUAL_NODE && !self.with_spans.contains_key(client.name.as_str());
        let (service, peer) = if is_client_peer { (server, client) } else { (client, server) };
        let service = self.resolve(&service).unwrap_or(service);
        let peer = self.resolve_peer(peer, &service.environment);
        Some(if is_client_peer { (peer, service) } else { (service, peer) })
    }

    /// Returns the only service that has the name and the specified fields of `endpoint`.
    fn resolve(&self, endpoint: &ServiceId) -> Option<ServiceId> {
        if let Some(services) = self.by_declared_id.get(endpoint) {
            return only(services.iter());
        }
        let name = endpoint.name.as_str();
        let services = self.with_spans.get(name).or_else(|| self.without_spans.get(name))?;
        only(services.iter().filter(|service| endpoint.matches(service)))
    }

    fn resolve_peer(&self, mut peer: ServiceId, environment: &str) -> ServiceId {
        if peer.environment.is_empty() {
            environment.clone_into(&mut peer.environment);
        }
        self.resolve(&peer).unwrap_or(peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, environment: &str) -> CatalogEntry {
        let labels =
            Labels::from_pairs([("service.name", name), ("deployment.environment.name", environment)]);
        let resource = resolve_labels(Signal::Traces, &labels);
        CatalogEntry { resource, signal: Signal::Traces, labels, first_seen_ms: 0, last_seen_ms: 0 }
    }

    fn check(labels: &[(&str, &str)], expected: &[&str]) {
        let entries = [entry("web", "prod"), entry("cart", "prod"), entry("cart", "test")];
        let requests = vec![(Labels::from_pairs(labels.iter().copied()), 1.0)];
        let edges = resolve_edges(&entries, &EdgeCounters { requests, ..EdgeCounters::default() });
        let ends = edges.iter().flat_map(|edge| [&edge.client, &edge.server]);
        let actual: Vec<String> = ends.map(|end| format!("{end}@{}", end.environment)).collect();
        assert_eq!(actual, expected, "{labels:?}");
    }

    #[test]
    fn ends_without_scope_labels_resolve_only_if_unambiguous() {
        let (web, cart) = (("client", "web"), ("server", "cart"));
        check(&[web, cart], &["web@prod", "cart@"]);
        check(&[web, cart, ("server_deployment_environment_name", "test")], &["web@prod", "cart@test"]);
        check(&[web, ("otel_metric_overflow", "true")], &[]);
    }

    #[test]
    fn peers_without_spans_are_in_the_environment_of_the_other_end() {
        let (database, virtual_node) = (("connection_type", DATABASE), ("connection_type", VIRTUAL_NODE));
        check(&[("client", "web"), ("server", "redis"), database], &["web@prod", "redis@prod"]);
        check(&[("client", "user"), ("server", "web"), virtual_node], &["user@prod", "web@prod"]);
        check(&[("client", "web"), ("server", "cart"), virtual_node], &["web@prod", "cart@prod"]);
    }
}
