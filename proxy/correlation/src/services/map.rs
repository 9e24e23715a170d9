//! The service map: services, databases and other peers, and the calls between them.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::try_join;
use tricord_api::types::catalog::{MapEdge, MapNode, MapNodeKind, RequestStats, ServiceMap};
use tricord_model::Signal;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::{CatalogEntry, build_selectors};

use super::edges::{DATABASE, MESSAGING_SYSTEM, ServiceEdge, query_counters, resolve_edges};
use super::traffic;
use super::{CatalogRequest, group_by_service, load_catalog, sample_calls, summarize_service};
use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// The number of traces that are read if the service graph has no calls in the window.
const SAMPLE_TRACES: u32 = 100;

/// Returns the services that the request selects, their edges, and the other ends of those edges.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not
/// allowed.
#[tricord_runtime::boxed_future]
pub async fn build_service_map(
    session: &CorrelationSession<'_>,
    request: &CatalogRequest,
) -> Result<ServiceMap, Error> {
    let window = request.window;
    let ((entries, failed_scrapes), counters) =
        try_join(load_catalog(session, window), query_counters(session, window)).await?;
    let edges = resolve_edges(&entries, &counters);
    let (mut edges, sampled_traces) = match edges.is_empty() {
        true => sample_edges(session, request, &entries).boxed().await?,
        false => (edges, None),
    };
    edges.retain(|edge| request.accepts_service(&edge.client) || request.accepts_service(&edge.server));
    request.truncate(session, "edges", &mut edges);

    let groups = group_by_service(&entries);
    let mut selected: Vec<&ServiceId> = groups.keys().filter(|id| request.accepts_service(id)).collect();
    request.truncate(session, "services", &mut selected);
    let kinds = classify_nodes(&groups.keys().collect(), selected, &edges);
    let listed: BTreeSet<ServiceId> = kinds.keys().cloned().collect();
    let mut traffic = traffic::measure(session, window, &entries, &listed).await?;
    let services = kinds.into_iter().map(|(service, kind)| {
        let details = groups
            .get(&service)
            .map(|entries| summarize_service(entries, window, &failed_scrapes, traffic.remove(&service)));
        MapNode { service, kind, details }
    });
    let periods = traffic::ActivePeriods::new(window, &entries);
    let shared_period = |edge: &ServiceEdge| Period {
        start_ms: periods.get(&edge.client).start_ms.max(periods.get(&edge.server).start_ms),
        ..window
    };
    let edges = edges.into_iter().map(|edge| MapEdge {
        stats: edge
            .counts
            .map(|counts| RequestStats::new(counts.requests, counts.errors, shared_period(&edge))),
        client: edge.client,
        server: edge.server,
        connection_type: edge.connection_type,
    });
    Ok(ServiceMap { window, services: services.collect(), edges: edges.collect(), sampled_traces })
}

/// Returns the edges in the newest traces of the selected services, without counts, and the number of those
/// traces if they contain any call.
async fn sample_edges(
    session: &CorrelationSession<'_>,
    request: &CatalogRequest,
    entries: &[CatalogEntry],
) -> Result<(Vec<ServiceEdge>, Option<usize>), Error> {
    let selectors = build_selectors(entries, Signal::Traces, |entry| {
        request.accepts_service(&ServiceId::from(&entry.resource))
    });
    let sample = sample_calls(session, &selectors, request.window, SAMPLE_TRACES).await?;
    let mut calls = BTreeSet::from_iter(sample.calls);
    calls.retain(|(client, server)| !client.name.is_empty() && !server.name.is_empty());
    if calls.is_empty() {
        return Ok((Vec::new(), None));
    }
    session.warn(format!(
        "the service graph has no calls in this window, so the edges come from a sample of {} traces; they \
         have no request rates and may be incomplete",
        sample.traces
    ));
    let edges = calls.into_iter().map(|(client, server)| ServiceEdge {
        client,
        server,
        connection_type: String::new(),
        counts: None,
    });
    Ok((edges.collect(), Some(sample.traces)))
}

/// Returns the kind of each `selected` service and of both ends of each edge.
fn classify_nodes(
    catalog: &BTreeSet<&ServiceId>,
    selected: Vec<&ServiceId>,
    edges: &[ServiceEdge],
) -> BTreeMap<ServiceId, MapNodeKind> {
    let mut by_name: BTreeMap<&str, Vec<&ServiceId>> = BTreeMap::new();
    for &service in catalog {
        by_name.entry(service.name.as_str()).or_default().push(service);
    }
    let is_ambiguous = |node: &ServiceId| {
        let namesakes = by_name.get(node.name.as_str());
        namesakes.is_some_and(|services| services.iter().any(|service| node.matches(service)))
    };
    let mut kinds: BTreeMap<ServiceId, MapNodeKind> =
        selected.into_iter().map(|service| (service.clone(), MapNodeKind::Service)).collect();
    for edge in edges {
        for (node, is_server) in [(&edge.client, false), (&edge.server, true)] {
            let kind = match edge.connection_type.as_str() {
                DATABASE if is_server => MapNodeKind::Database,
                _ if catalog.contains(node) => MapNodeKind::Service,
                _ if is_ambiguous(node) => MapNodeKind::Ambiguous,
                // Both ends of a direct call send spans, although the spans may be older than the window.
                "" => MapNodeKind::Service,
                MESSAGING_SYSTEM => MapNodeKind::Queue,
                _ => MapNodeKind::Virtual,
            };
            let first = kinds.entry(node.clone()).or_insert(kind);
            *first = kind.min(*first);
        }
    }
    kinds
}
