//! The calls between services, and the search for the service at which failures originate.
//!
//! The search starts at the alert's service and repeatedly moves to the callee with the most failed calls,
//! until it reaches a service whose own dependencies are healthy. Healthy calls are never followed, so a
//! healthy shared dependency does not merge unrelated incidents. Neither are calls into another environment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::is_compatible;

use super::service_id::ServiceId;

/// The error ratio at which calls count as failing. Lower ratios are background noise.
const ERROR_RATIO_THRESHOLD: f64 = 0.01;
/// A service's failed outgoing calls explain its failures if they amount to at least this fraction of its
/// failed incoming calls.
const MIN_EXPLAINED_RATIO: f64 = 0.2;
/// If a service's callers see no failures, a dependency counts as the cause only if at least this fraction of
/// the calls to it fail. The service is assumed to tolerate lower error ratios.
const HANDLED_ERROR_RATIO: f64 = 0.1;
/// Maximum number of edges that a search follows.
const MAX_PATH_LENGTH: usize = 100;
/// Maximum number of callers that the evidence lists. Longer paths are elided after the first service.
const MAX_SERVICES_IN_EVIDENCE: usize = 6;

/// The calls from one service to another in the last 5 minutes.
#[derive(Clone, Debug, PartialEq)]
pub struct CallEdge {
    /// The calling service.
    pub client: ServiceId,
    /// The called service.
    pub server: ServiceId,
    /// Whether one end sent no spans, so that only its name is known.
    pub is_virtual: bool,
    /// The number of calls.
    pub calls: f64,
    /// The number of those calls that failed.
    pub failed: f64,
}

/// The calls between services, indexed by the names of the caller and the callee.
#[derive(Debug, Default)]
pub(crate) struct ServiceGraph {
    by_client: BTreeMap<String, Vec<Arc<CallEdge>>>,
    by_server: BTreeMap<String, Vec<Arc<CallEdge>>>,
}

/// The result of following failing calls from a service.
pub(super) enum FailureOrigin {
    /// A service whose own dependencies are healthy. It may be the starting service.
    Service { service: ServiceId, failed: f64, evidence: String },
    /// A cycle of failing services, identified by its alphabetically first service.
    Cycle(ServiceId),
    /// Neither the calls to the service nor its own calls are failing.
    Healthy,
}

/// Returns whether the end of an edge is `service`. An end without an environment may be in any.
fn is_end(end: &ServiceId, service: &ServiceId) -> bool {
    end.namespace == service.namespace
        && (end.environment.is_empty() || end.environment == service.environment)
}

fn is_failing((calls, failed): (f64, f64)) -> bool {
    failed >= 1.0 && failed >= ERROR_RATIO_THRESHOLD * calls
}

impl ServiceGraph {
    pub(crate) fn new(edges: &[CallEdge]) -> Self {
        let mut instrumented: BTreeMap<&str, BTreeSet<&ServiceId>> = BTreeMap::new();
        for edge in edges {
            for end in [&edge.client, &edge.server] {
                if !edge.is_virtual || !end.namespace.is_empty() {
                    instrumented.entry(&end.name).or_default().insert(end);
                }
            }
        }

        // A service that is down sends no spans, so the calls to it lack its namespace.
        let complete = |edge: &CallEdge, end: &ServiceId, other_end: &ServiceId| {
            let namesakes = instrumented.get(end.name.as_str()).into_iter().flatten();
            let namespaces: BTreeSet<&String> = namesakes
                .filter(|service| edge.is_virtual && service.is_compatible_with(end))
                .map(|service| &service.namespace)
                .collect();
            let only = namespaces.first().filter(|_| namespaces.len() == 1);
            let namespace = only.or(namespaces.get(&other_end.namespace)).copied().unwrap_or(&end.namespace);
            ServiceId { namespace: namespace.clone(), ..end.clone() }
        };

        let mut merged: BTreeMap<(ServiceId, ServiceId), CallEdge> = BTreeMap::new();
        for edge in edges {
            let client = complete(edge, &edge.client, &edge.server);
            let server = complete(edge, &edge.server, &edge.client);
            let empty = CallEdge { client, server, is_virtual: true, calls: 0.0, failed: 0.0 };
            let total = merged.entry((empty.client.clone(), empty.server.clone())).or_insert(empty);
            total.is_virtual &= edge.is_virtual;
            total.calls += edge.calls;
            total.failed += edge.failed;
        }

        let mut graph = Self::default();
        for edge in merged.into_values().filter(|edge| edge.client != edge.server) {
            let edge = Arc::new(edge);
            graph.by_client.entry(edge.client.name.clone()).or_default().push(Arc::clone(&edge));
            graph.by_server.entry(edge.server.name.clone()).or_default().push(edge);
        }
        graph
    }

    /// Returns the services with this name, sorted.
    pub(super) fn services(&self, name: &str) -> Vec<&ServiceId> {
        let clients = self.by_client.get(name).into_iter().flatten().map(|edge| &edge.client);
        let servers = self.by_server.get(name).into_iter().flatten().map(|edge| &edge.server);
        clients.chain(servers).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the calls that a service makes within its environment.
    fn outgoing(&self, service: &ServiceId) -> Vec<&CallEdge> {
        let edges = self.by_client.get(&service.name).into_iter().flatten().map(Arc::as_ref);
        let is_local = |edge: &CallEdge| is_compatible(&edge.server.environment, &service.environment);
        edges.filter(|edge| is_end(&edge.client, service) && is_local(edge)).collect()
    }

    /// Returns the calls that a service receives from its environment.
    fn incoming(&self, service: &ServiceId) -> Vec<&CallEdge> {
        let edges = self.by_server.get(&service.name).into_iter().flatten().map(Arc::as_ref);
        let is_local = |edge: &CallEdge| is_compatible(&edge.client.environment, &service.environment);
        edges.filter(|edge| is_end(&edge.server, service) && is_local(edge)).collect()
    }

    /// Follows failing calls downstream from a service.
    pub(super) fn follow_failures(&self, from: &ServiceId) -> FailureOrigin {
        let mut callers = Vec::<ServiceId>::new();
        let mut current = from.clone();
        while callers.len() < MAX_PATH_LENGTH {
            let Some(edge) = self.worst_callee(&current) else { break };
            let next = edge.server.or_environment(&current.environment);
            callers.push(std::mem::replace(&mut current, next));
            // Reaching a service for the second time closes a cycle, which starts at the first visit.
            if let Some(first) = callers.iter().skip_while(|caller| **caller != current).min() {
                return FailureOrigin::Cycle(first.clone());
            }
        }
        let (calls, failed) = self.calls_to(&current);
        if callers.is_empty() && !is_failing((calls, failed)) {
            return FailureOrigin::Healthy;
        }
        let evidence = describe_evidence(&callers, &current.name, (calls, failed));
        FailureOrigin::Service { service: current, failed, evidence }
    }

    /// Returns the outgoing edge with the most failed calls, if the service's dependencies explain its
    /// failures.
    pub(super) fn worst_callee(&self, service: &ServiceId) -> Option<&CallEdge> {
        let mut failing = self.outgoing(service);
        failing.retain(|edge| is_failing((edge.calls, edge.failed)));
        let worst = *failing
            .iter()
            .max_by(|a, b| a.failed.total_cmp(&b.failed).then_with(|| b.server.cmp(&a.server)))?;
        let (calls, failed) = self.calls_to(service);
        let explains_failures = if calls == 0.0 {
            true
        } else if is_failing((calls, failed)) {
            failing.iter().map(|edge| edge.failed).sum::<f64>() >= MIN_EXPLAINED_RATIO * failed
        } else {
            worst.failed >= HANDLED_ERROR_RATIO * worst.calls
        };
        explains_failures.then_some(worst)
    }

    /// Returns the number of calls to a service and the number of them that failed.
    fn calls_to(&self, service: &ServiceId) -> (f64, f64) {
        let edges = self.incoming(service).into_iter();
        edges.fold((0.0, 0.0), |(calls, failed), edge| (calls + edge.calls, failed + edge.failed))
    }

    /// Returns a service and its direct and indirect callees and callers, each with its distance in calls.
    pub(super) fn call_path(&self, from: &ServiceId) -> BTreeMap<ServiceId, usize> {
        let mut distances = BTreeMap::from([(from.clone(), 0)]);
        for is_downstream in [true, false] {
            let mut visited = BTreeSet::from([from.clone()]);
            let mut frontier = vec![from.clone()];
            for distance in 1..=MAX_PATH_LENGTH {
                for service in std::mem::take(&mut frontier) {
                    let edges = if is_downstream { self.outgoing(&service) } else { self.incoming(&service) };
                    for edge in edges {
                        let end = if is_downstream { &edge.server } else { &edge.client };
                        let neighbor = end.or_environment(&service.environment);
                        if visited.insert(neighbor.clone()) {
                            let known = distances.entry(neighbor.clone()).or_insert(distance);
                            *known = distance.min(*known);
                            frontier.push(neighbor);
                        }
                    }
                }
            }
        }
        distances
    }
}

fn describe_evidence(callers: &[ServiceId], cause: &str, (calls, failed): (f64, f64)) -> String {
    let mut services: Vec<&str> = callers.iter().map(|caller| caller.name.as_str()).collect();
    if services.len() > MAX_SERVICES_IN_EVIDENCE {
        services.drain(1..=services.len() - MAX_SERVICES_IN_EVIDENCE);
        services.insert(1, "…");
    }
    services.push(cause);
    let summary = format!("{failed:.0} of {calls:.0} calls to {cause} failed in the last 5 minutes");
    if callers.is_empty() {
        summary
    } else {
        format!("{summary}; failing call path: {}", services.join(" → "))
    }
}
