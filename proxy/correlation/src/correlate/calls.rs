//! The calls between the services of one environment.

use std::collections::{BTreeMap, HashMap};

use tricord_model::{Signal, SpanRecord, TraceId, protobuf};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::{build_selectors, format_span_condition, resolve_labels};

use super::example::resource_labels;
use super::neighbor::Relation;
use super::scope::EnvironmentScope;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::services::ServiceEdge;
use crate::session::CorrelationSession;

/// The number of traces that are read if the service graph has no calls of a service.
const SAMPLE_TRACES: u32 = 30;
/// Larger traces are excluded from the sample.
const MAX_SAMPLE_TRACE_SPANS: u32 = 2_000;
/// The field number of `parent_span_id` in an OTLP span.
const SPAN_PARENT_ID: u32 = 4;

/// The number of requests by client and server.
#[derive(Debug, Default)]
pub(super) struct CallGraph(BTreeMap<(ServiceId, ServiceId), f64>);

impl CallGraph {
    /// Returns the edges of the service graph, which counts spans when they arrive. If it has no calls of
    /// `services`, for example because their spans were imported, adds the calls in their newest traces.
    pub(super) async fn load(
        session: &CorrelationSession<'_>,
        scope: &EnvironmentScope<'_>,
        services: &[ServiceId],
        edges: &[ServiceEdge],
        period: Period,
    ) -> Result<Self, Error> {
        let mut graph = Self::default();
        for edge in edges {
            graph.add(scope, &edge.client, &edge.server, edge.requests);
        }
        if graph.0.keys().any(|(client, server)| services.contains(client) || services.contains(server)) {
            return Ok(graph);
        }
        let alternatives = build_selectors(scope.entries, Signal::Traces, |entry| {
            services.iter().any(|service| scope.is_in_service(&entry.resource, service))
        });
        if alternatives.is_empty() {
            return Ok(graph);
        }
        let query = format!("{{ {} }}", format_span_condition(&alternatives));
        let result = session.search_traces(&query, period, SAMPLE_TRACES).await;
        let mut traces = session.skip_over_limit("callers and callees", result)?.unwrap_or_default();
        traces.retain(|trace| trace.spans <= MAX_SAMPLE_TRACE_SPANS);
        let ids: Vec<TraceId> = traces.iter().map(|trace| TraceId(trace.trace_id)).collect();
        let calls = session.load_traces(ids, |_, spans| Ok(list_calls(spans))).await?;
        for (client, server) in calls.into_iter().flatten() {
            graph.add(scope, &client, &server, 1.0);
        }
        Ok(graph)
    }

    /// Adds requests, unless one of the services may belong to another environment.
    pub(super) fn add(
        &mut self,
        scope: &EnvironmentScope<'_>,
        client: &ServiceId,
        server: &ServiceId,
        requests: f64,
    ) {
        if let (Some(client), Some(server)) = (scope.complete_service(client), scope.complete_service(server))
        {
            *self.0.entry((client, server)).or_insert(0.0) += requests;
        }
    }

    /// Returns the direct callers or callees of `services`, busiest first.
    pub(super) fn find_peers(&self, services: &[ServiceId], relation: Relation) -> Vec<ServiceId> {
        let mut totals: BTreeMap<&ServiceId, f64> = BTreeMap::new();
        for ((client, server), requests) in &self.0 {
            let (own, peer) = if relation == Relation::Callee { (client, server) } else { (server, client) };
            if services.contains(own) && !services.contains(peer) {
                *totals.entry(peer).or_insert(0.0) += requests;
            }
        }
        let mut peers = Vec::from_iter(totals);
        peers.sort_by(|a, b| b.1.total_cmp(&a.1));
        peers.into_iter().map(|(peer, _)| peer.clone()).collect()
    }
}

/// Returns the client and the server of each span whose parent is in another service.
fn list_calls(spans: &[SpanRecord]) -> Vec<(ServiceId, ServiceId)> {
    let mut services: HashMap<&[u8], ServiceId> = HashMap::new();
    let mut resources: HashMap<&[u8], &[u8]> = HashMap::new();
    for span in spans {
        services
            .entry(&span.resource[..])
            .or_insert_with(|| ServiceId::from(&resolve_labels(Signal::Traces, &resource_labels(span))));
        resources.insert(&span.span_id[..], &span.resource[..]);
    }
    let to_call = |span: &SpanRecord| {
        let parent = *resources.get(protobuf::bytes(&span.span, SPAN_PARENT_ID))?;
        let (client, server) = (services.get(parent)?, services.get(&span.resource[..])?);
        (client != server).then(|| (client.clone(), server.clone()))
    };
    spans.iter().filter_map(to_call).collect()
}
