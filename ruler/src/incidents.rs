//! Groups alerts into incidents and finds each incident's likely cause. The result depends only on an alert's
//! labels and the service graph, so every ruler reaches the same conclusion. This module has no clock and
//! does no I/O.
//!
//! The search starts at the alert's service and repeatedly moves to the callee with the most failed calls,
//! until it reaches a service whose own dependencies are healthy. Healthy calls are never followed, so a
//! healthy shared dependency does not merge unrelated incidents.

mod service_id;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::Labels;

use service_id::qualified_name;
pub(crate) use service_id::{ServiceId, environment_from_labels};

const ALERT_NAME_LABEL: &str = "alertname";
/// The error ratio at which calls count as failing. Lower ratios are background noise.
const ERROR_RATIO_THRESHOLD: f64 = 0.01;
/// A service's failed outgoing calls explain its failures if they amount to at least this fraction of its
/// failed incoming calls.
const MIN_EXPLAINED_RATIO: f64 = 0.2;
/// If a service's callers see no failures, a dependency counts as the cause only if at least this fraction of
/// the calls to it fail. The service is assumed to tolerate lower error ratios.
const HANDLED_ERROR_RATIO: f64 = 0.1;
/// Maximum number of edges that the search follows.
const MAX_PATH_LENGTH: usize = 100;

/// The calls from one service to another in the last 5 minutes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CallEdge {
    pub(crate) client: String,
    pub(crate) server: String,
    /// `None` if the metrics have no environment label.
    pub(crate) environment: Option<String>,
    pub(crate) calls: f64,
    pub(crate) failed: f64,
}

/// The calls between services, indexed by caller and by callee.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServiceGraph {
    by_client: BTreeMap<String, Vec<Arc<CallEdge>>>,
    by_server: BTreeMap<String, Vec<Arc<CallEdge>>>,
}

/// The relation of an alert to the cause of its incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IncidentRole {
    /// The alert is about the service that caused the incident.
    Cause,
    /// The alert is about a direct or indirect caller of that service.
    Symptom,
}

/// The incident that an alert belongs to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Incident {
    /// The value of the `incident` label, which all alerts of the incident share.
    pub(crate) id: String,
    /// `None` if there is no evidence for a cause.
    pub(crate) role: Option<IncidentRole>,
    pub(crate) cause: Option<IncidentCause>,
}

/// The service that likely caused an incident.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct IncidentCause {
    pub(crate) service_id: ServiceId,
    /// A human-readable description of the failed calls.
    pub(crate) evidence: String,
}

/// The result of following failing calls from a service.
#[derive(Debug, PartialEq)]
enum FailurePath<'a> {
    /// These calls lead to a service whose own dependencies are healthy. Empty if that is the starting
    /// service.
    ToCause(Vec<&'a CallEdge>),
    /// The calls lead to a cycle of failing services, identified by its alphabetically first service.
    Cycle(&'a str),
}

impl IncidentRole {
    /// Returns the value of the `incident_role` label.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Cause => "cause",
            Self::Symptom => "symptom",
        }
    }
}

impl CallEdge {
    fn is_failing(&self) -> bool {
        is_failing((self.calls, self.failed))
    }

    fn matches_environment(&self, environment: Option<&str>) -> bool {
        let edge_environment = self.environment.as_deref();
        edge_environment.is_none() || environment.is_none() || edge_environment == environment
    }
}

impl ServiceGraph {
    pub(crate) fn new(edges: impl IntoIterator<Item = CallEdge>) -> Self {
        let mut graph = Self::default();
        for edge in edges.into_iter().filter(|edge| edge.client != edge.server) {
            let edge = Arc::new(edge);
            graph.by_client.entry(edge.client.clone()).or_default().push(Arc::clone(&edge));
            graph.by_server.entry(edge.server.clone()).or_default().push(edge);
        }
        graph
    }

    /// Returns the incident of an alert on `service_id`.
    ///
    /// If no cause is found, all alerts of a service in the graph form one incident. For a service outside
    /// the graph, the incident ID also includes the alert name, because one `job` such as `node` can cover
    /// many unrelated targets.
    pub(crate) fn find_incident(&self, alert: &Labels, service_id: Option<&ServiceId>) -> Incident {
        let name = alert.get(ALERT_NAME_LABEL).unwrap_or_default();
        let Some(mut service_id) = service_id.cloned() else {
            return Incident {
                id: qualified_name(environment_from_labels(alert).as_deref(), name),
                role: None,
                cause: None,
            };
        };
        if !self.by_client.contains_key(&service_id.service)
            && !self.by_server.contains_key(&service_id.service)
        {
            let id = format!("{name} {}", service_id.service);
            return Incident {
                id: qualified_name(service_id.environment.as_deref(), &id),
                role: None,
                cause: None,
            };
        }
        if service_id.environment.is_none() {
            service_id.environment = self.unique_environment(&service_id.service);
        }
        let environment = service_id.environment.as_deref();
        let path = match self.follow_failures(&service_id) {
            FailurePath::Cycle(first) => {
                return Incident { id: qualified_name(environment, first), role: None, cause: None };
            }
            FailurePath::ToCause(path) => path,
        };
        let (cause, role) = match path.last() {
            Some(edge) => (edge.server.as_str(), IncidentRole::Symptom),
            None => (service_id.service.as_str(), IncidentRole::Cause),
        };
        let calls = self.calls_to(cause, environment);
        let is_cause_known = role == IncidentRole::Symptom || is_failing(calls);
        Incident {
            id: qualified_name(environment, cause),
            role: is_cause_known.then_some(role),
            cause: is_cause_known.then(|| IncidentCause {
                evidence: describe_evidence(&path, cause, calls),
                service_id: ServiceId {
                    service: cause.to_owned(),
                    environment: service_id.environment.clone(),
                },
            }),
        }
    }

    /// Returns the environment of a service that appears in exactly one environment.
    fn unique_environment(&self, service: &str) -> Option<String> {
        let edges = self.by_client.get(service).into_iter().chain(self.by_server.get(service)).flatten();
        let mut environments = edges.filter_map(|edge| edge.environment.as_ref());
        let first = environments.next()?;
        environments.all(|other| other == first).then(|| first.clone())
    }

    /// Follows failing calls downstream from a service.
    fn follow_failures(&self, from: &ServiceId) -> FailurePath<'_> {
        let environment = from.environment.as_deref();
        let mut path: Vec<&CallEdge> = Vec::new();
        let mut current = from.service.as_str();
        while path.len() < MAX_PATH_LENGTH {
            let Some(edge) = self.worst_callee(current, environment) else { break };
            path.push(edge);
            current = &edge.server;
            // Reaching a service for the second time closes a cycle, which starts at the first visit.
            if let Some(cycle_start) = path.iter().position(|earlier| earlier.client == *current) {
                let cycle = path.get(cycle_start..).unwrap_or_default().iter();
                return FailurePath::Cycle(cycle.map(|edge| edge.client.as_str()).min().unwrap_or_default());
            }
        }
        FailurePath::ToCause(path)
    }

    /// Returns the outgoing edge with the most failed calls, if the service's dependencies explain its
    /// failures.
    fn worst_callee(&self, service: &str, environment: Option<&str>) -> Option<&CallEdge> {
        let outgoing = self.by_client.get(service)?.iter().map(Arc::as_ref);
        let failing: Vec<&CallEdge> =
            outgoing.filter(|edge| edge.matches_environment(environment) && edge.is_failing()).collect();
        let worst = *failing
            .iter()
            .max_by(|a, b| a.failed.total_cmp(&b.failed).then_with(|| b.server.cmp(&a.server)))?;
        let (calls, failed) = self.calls_to(service, environment);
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
    fn calls_to(&self, service: &str, environment: Option<&str>) -> (f64, f64) {
        let edges = self.by_server.get(service).into_iter().flatten();
        edges
            .filter(|edge| edge.matches_environment(environment))
            .fold((0.0, 0.0), |(calls, failed), edge| (calls + edge.calls, failed + edge.failed))
    }
}

fn is_failing((calls, failed): (f64, f64)) -> bool {
    failed >= 1.0 && failed >= ERROR_RATIO_THRESHOLD * calls
}

/// Maximum number of callers that the evidence lists. Longer paths are elided after the first service.
const MAX_SERVICES_IN_EVIDENCE: usize = 6;

fn describe_evidence(path: &[&CallEdge], cause: &str, (calls, failed): (f64, f64)) -> String {
    let mut services: Vec<&str> = path.iter().map(|edge| edge.client.as_str()).collect();
    if services.len() > MAX_SERVICES_IN_EVIDENCE {
        services.drain(1..=services.len() - MAX_SERVICES_IN_EVIDENCE);
        services.insert(1, "…");
    }
    services.push(cause);
    let summary = format!("{failed:.0} of {calls:.0} calls to {cause} failed in the last 5 minutes");
    if path.is_empty() {
        summary
    } else {
        format!("{summary}; failing call path: {}", services.join(" → "))
    }
}
