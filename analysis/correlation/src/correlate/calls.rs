//! The calls between the services of one environment.

use std::collections::BTreeMap;

use tricord_api::types::correlate::Relation;
use tricord_engine::Error;
use tricord_engine::catalog::build_selectors;
use tricord_model::Signal;

use super::call_sample::sample_calls;
use super::scope::EnvironmentScope;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::services::EdgeCalls;
use crate::session::CorrelationSession;

/// The number of traces that are read if the service graph has no calls of a service.
const SAMPLE_TRACES: u32 = 30;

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
        edges: &EdgeCalls,
        period: Period,
    ) -> Result<Self, Error> {
        let mut graph = Self::default();
        for (edge, calls) in edges {
            graph.add(scope, &edge.client, &edge.server, calls.total);
        }
        if graph.0.keys().any(|(client, server)| services.contains(client) || services.contains(server)) {
            return Ok(graph);
        }
        let alternatives = build_selectors(scope.entries, Signal::Traces, |entry| {
            services.iter().any(|service| scope.is_in_service(&entry.resource, service))
        });
        let sample = sample_calls(session, &alternatives, period, SAMPLE_TRACES).await?;
        for (client, server) in sample {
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
