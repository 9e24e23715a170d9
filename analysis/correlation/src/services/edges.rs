//! Calls between services, from the service graph metrics.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join;
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, resolve_labels};
use tricord_model::{Labels, Signal};
use tricord_promql::value::EvalGrid;

use crate::period::Period;
use crate::resource::ServiceId;
use crate::service_graph::{
    EDGE_LABELS, FAILED_REQUESTS_METRIC, REQUESTS_METRIC, finite_values, read_endpoints,
};
use crate::session::CorrelationSession;
use crate::significance::Proportion;

pub(super) const DATABASE: &str = "database";
pub(super) const MESSAGING_SYSTEM: &str = "messaging_system";
pub(super) const VIRTUAL_NODE: &str = "virtual_node";
/// The maximum age of the sample that gives a counter's value at the start of the period.
const LOOKBACK_MS: i64 = 5 * 60_000;

/// The calls from one service to another service, a database or a peer that sends no spans.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceEdge {
    /// The caller or producer.
    pub(crate) client: ServiceId,
    /// The callee or consumer.
    pub(crate) server: ServiceId,
    /// Empty for a direct call, or else `database`, `messaging_system` or `virtual_node`.
    pub(super) connection_type: String,
}

/// The failed calls among all calls of each edge.
pub(crate) type EdgeCalls = BTreeMap<ServiceEdge, Proportion>;

/// The increase of the service graph counters in a period.
#[derive(Default)]
pub(crate) struct EdgeCounters {
    requests: Vec<(Labels, f64)>,
    errors: Vec<(Labels, f64)>,
}

pub(super) async fn query_counters(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<EdgeCounters, Error> {
    let (counters, errors) = try_join(
        query_request_counters(session, period),
        query_increase(session, FAILED_REQUESTS_METRIC, period),
    )
    .await?;
    Ok(EdgeCounters { errors, ..counters })
}

/// Like [`query_counters`], without the errors.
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

    Ok(EdgeCounters { requests, errors: Vec::new() })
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

/// Returns the edges that had calls, by the arrival time of their spans.
pub(crate) fn resolve_edges(entries: &[CatalogEntry], counters: &EdgeCounters) -> EdgeCalls {
    let resolver = EndpointResolver::new(entries);
    let resolve = |(labels, count): &(Labels, f64)| {
        let connection_type = labels.get("connection_type").unwrap_or_default().to_owned();
        let (client, server) = resolver.resolve_edge(labels, &connection_type)?;
        Some((ServiceEdge { client, server, connection_type }, *count))
    };

    let mut edges = EdgeCalls::new();
    for (edge, requests) in counters.requests.iter().filter_map(resolve) {
        edges.entry(edge).or_default().total += requests;
    }
    for (edge, errors) in counters.errors.iter().filter_map(resolve) {
        edges.entry(edge).or_default().hits += errors;
    }
    edges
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
        let ends = edges.keys().flat_map(|edge| [&edge.client, &edge.server]);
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
