//! The service map: services, databases and other peers, and the calls between them.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join;
use tricord_api::types::catalog::{MapEdge, MapNode, MapNodeKind, RequestStats, ServiceMap};
use tricord_engine::Error;
use tricord_model::Signal;

use super::edges::{DATABASE, MESSAGING_SYSTEM, VIRTUAL_NODE, query_counters, resolve_edges};
use super::{
    ActivePeriods, ServicesRequest, add_observed_calls, describe_with_health, group_by_service, load_catalog,
};
use crate::definitions::EntityDefinitions;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// Returns the services that the request selects, their edges, and the other ends of those edges.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not
/// allowed.
#[tricord_runtime::boxed_future]
pub async fn build_service_map(
    session: &CorrelationSession<'_>,
    request: &ServicesRequest,
) -> Result<ServiceMap, Error> {
    let selection = &request.catalog;
    let window = selection.window;
    let (catalog, counters) =
        try_join(load_catalog(session, window), query_counters(session, window)).await?;
    let mut calls = resolve_edges(&catalog.entries, &counters);
    let sampled_traces =
        add_observed_calls(session, &mut calls, &catalog.entries, window, &request.definitions).await?;
    calls
        .retain(|edge, _| selection.accepts_service(&edge.client) || selection.accepts_service(&edge.server));

    let periods = ActivePeriods::new(window, &catalog.entries);
    let edges = calls.into_iter().map(|(edge, calls)| {
        let start_ms = periods.get(&edge.client).start_ms.max(periods.get(&edge.server).start_ms);
        let stats = RequestStats::new(calls.total, calls.hits, Period { start_ms, ..window });
        MapEdge { client: edge.client, server: edge.server, connection_type: edge.connection_type, stats }
    });
    let mut edges = Vec::from_iter(edges);
    selection.truncate(session, "edges", &mut edges);

    let groups = group_by_service(&catalog.entries);
    let mut selected: Vec<&ServiceId> = groups.keys().filter(|id| selection.accepts_service(id)).collect();
    selection.truncate(session, "services", &mut selected);
    let mut kinds = classify_nodes(&groups.keys().collect(), selected, &edges);

    // A service that has stopped is known only from the previous hour.
    let is_listed = |service: &ServiceId| {
        kinds.contains_key(service) || (selection.accepts_service(service) && !groups.contains_key(service))
    };
    let mut described = describe_with_health(session, request, &catalog, &is_listed).await?;
    for service in described.keys() {
        kinds.entry(service.clone()).or_insert(MapNodeKind::Service);
    }

    let services = kinds.into_iter().map(|(service, kind)| MapNode {
        details: described.remove(&service),
        service,
        kind,
    });
    Ok(ServiceMap { window, services: services.collect(), edges, sampled_traces })
}

/// Returns the map's number of calls between traced services, by the names of the caller and the callee.
///
/// # Errors
/// Same as [`build_service_map`].
#[tricord_runtime::boxed_future]
pub async fn count_service_calls(
    session: &CorrelationSession<'_>,
    window: Period,
    definitions: &EntityDefinitions,
) -> Result<BTreeMap<(String, String), f64>, Error> {
    let (entries, counters) =
        try_join(session.list_resources(window), query_counters(session, window)).await?;
    let mut calls = resolve_edges(&entries, &counters);
    add_observed_calls(session, &mut calls, &entries, window, definitions).await?;

    let with_spans = entries.iter().filter(|entry| entry.signal == Signal::Traces && !entry.is_capture());
    let traced: BTreeSet<&str> = with_spans.map(|entry| entry.resource.service.as_str()).collect();

    let mut counts = BTreeMap::new();
    for (edge, edge_calls) in calls {
        let (client, server) = (edge.client.name, edge.server.name);
        let is_between_services = match edge.connection_type.as_str() {
            DATABASE => false,
            VIRTUAL_NODE => traced.contains(client.as_str()) && traced.contains(server.as_str()),
            _ => true,
        };
        if is_between_services && client != server {
            *counts.entry((client, server)).or_insert(0.0) += edge_calls.total;
        }
    }
    Ok(counts)
}

/// Returns the kind of each `selected` service and of both ends of each edge.
fn classify_nodes(
    catalog: &BTreeSet<&ServiceId>,
    selected: Vec<&ServiceId>,
    edges: &[MapEdge],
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
