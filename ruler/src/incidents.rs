//! Groups alerts into incidents and finds each incident's likely cause. The result depends only on an alert's
//! labels and the service graph, so every ruler reaches the same conclusion. This module has no clock and
//! does no I/O.
//!
//! The search starts at the alert's service and repeatedly moves to the callee with the most failed calls,
//! until it reaches a service whose own dependencies are healthy. Healthy calls are never followed, so a
//! healthy shared dependency does not merge unrelated incidents.

mod place;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::Labels;

use place::within;
pub(crate) use place::{Place, environment};

const ALERT_NAME: &str = "alertname";
/// The error ratio at which calls count as failing. Lower ratios are background noise.
const FAILING: f64 = 0.01;
/// A service's failed outgoing calls explain its failures if they amount to at least this fraction of its
/// failed incoming calls.
const EXPLAINS: f64 = 0.2;
/// If a service's callers see no failures, it is assumed to handle its dependencies' errors up to this error
/// ratio.
const HANDLED: f64 = 0.1;
/// The search stops after this number of calls.
const MAX_STEPS: usize = 100;

/// The calls from one service to another in the last 5 minutes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Edge {
    pub(crate) client: String,
    pub(crate) server: String,
    /// `None` if the metrics have no environment label.
    pub(crate) environment: Option<String>,
    pub(crate) calls: f64,
    pub(crate) failed: f64,
}

/// The calls between services, indexed by caller and by callee.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Graph {
    by_client: BTreeMap<String, Vec<Arc<Edge>>>,
    by_server: BTreeMap<String, Vec<Arc<Edge>>>,
}

/// The relation of an alert to the cause of its incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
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
    pub(crate) role: Option<Role>,
    pub(crate) cause: Option<Cause>,
}

/// The service that likely caused an incident.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cause {
    pub(crate) place: Place,
    /// A human-readable description of the failed calls.
    pub(crate) evidence: String,
}

/// The result of following failing calls from a service.
#[derive(Debug, PartialEq)]
enum End<'a> {
    /// These calls lead to a service whose own dependencies are healthy. Empty if that is the starting
    /// service.
    Service(Vec<&'a Edge>),
    /// The calls lead to a cycle of failing services, identified by its alphabetically first service.
    Circle(&'a str),
}

impl Role {
    /// Returns the value of the `incident_role` label.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Cause => "cause",
            Self::Symptom => "symptom",
        }
    }
}

impl Edge {
    fn is_failing(&self) -> bool {
        is_failing((self.calls, self.failed))
    }

    fn is_in(&self, environment: Option<&str>) -> bool {
        let own = self.environment.as_deref();
        own.is_none() || environment.is_none() || own == environment
    }
}

impl Graph {
    pub(crate) fn new(edges: impl IntoIterator<Item = Edge>) -> Self {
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
    /// the graph, the incident ID also includes the alert name, because a label such as `job` can cover half
    /// a data center.
    pub(crate) fn incident(&self, alert: &Labels, place: Option<&Place>) -> Incident {
        let name = alert.get(ALERT_NAME).unwrap_or_default();
        let Some(mut place) = place.cloned() else {
            return Incident { id: within(environment(alert).as_deref(), name), role: None, cause: None };
        };
        if !self.by_client.contains_key(&place.service) && !self.by_server.contains_key(&place.service) {
            let own = format!("{name} {}", place.service);
            return Incident { id: within(place.environment.as_deref(), &own), role: None, cause: None };
        }
        if place.environment.is_none() {
            place.environment = self.only_environment(&place.service);
        }
        let environment = place.environment.as_deref();
        let trail = match self.follow(&place) {
            End::Circle(first) => {
                return Incident { id: within(environment, first), role: None, cause: None };
            }
            End::Service(trail) => trail,
        };
        let (cause, role) = match trail.last() {
            Some(edge) => (edge.server.as_str(), Role::Symptom),
            None => (place.service.as_str(), Role::Cause),
        };
        let calls = self.calls_to(cause, environment);
        let cause_known = role == Role::Symptom || is_failing(calls);
        Incident {
            id: within(environment, cause),
            role: cause_known.then_some(role),
            cause: cause_known.then(|| Cause {
                evidence: evidence(&trail, cause, calls),
                place: Place { service: cause.to_owned(), environment: place.environment.clone() },
            }),
        }
    }

    /// Returns the environment of a service that appears in exactly one environment.
    fn only_environment(&self, service: &str) -> Option<String> {
        let edges = self.by_client.get(service).into_iter().chain(self.by_server.get(service)).flatten();
        let mut named = edges.filter_map(|edge| edge.environment.as_ref());
        let first = named.next()?;
        named.all(|other| other == first).then(|| first.clone())
    }

    /// Follows failing calls downstream from a service.
    fn follow(&self, from: &Place) -> End<'_> {
        let environment = from.environment.as_deref();
        let mut trail: Vec<&Edge> = Vec::new();
        let mut here = from.service.as_str();
        while trail.len() < MAX_STEPS {
            let Some(edge) = self.worst_callee(here, environment) else { break };
            trail.push(edge);
            here = &edge.server;
            // Reaching a service for the second time closes a cycle, which starts at the first visit.
            if let Some(at) = trail.iter().position(|before| before.client == *here) {
                let circle = trail.get(at..).unwrap_or_default().iter();
                return End::Circle(circle.map(|edge| edge.client.as_str()).min().unwrap_or_default());
            }
        }
        End::Service(trail)
    }

    /// Returns the outgoing edge with the most failed calls, if the service's dependencies explain its
    /// failures.
    fn worst_callee(&self, service: &str, environment: Option<&str>) -> Option<&Edge> {
        let below = self.by_client.get(service)?.iter().map(Arc::as_ref);
        let failing: Vec<&Edge> = below.filter(|edge| edge.is_in(environment) && edge.is_failing()).collect();
        let worst = *failing.iter().max_by(|one, other| {
            one.failed.total_cmp(&other.failed).then_with(|| other.server.cmp(&one.server))
        })?;
        let (calls, failed) = self.calls_to(service, environment);
        let explains = if calls == 0.0 {
            true
        } else if is_failing((calls, failed)) {
            failing.iter().map(|edge| edge.failed).sum::<f64>() >= EXPLAINS * failed
        } else {
            worst.failed >= HANDLED * worst.calls
        };
        explains.then_some(worst)
    }

    /// Returns the number of calls to a service and the number of them that failed.
    fn calls_to(&self, service: &str, environment: Option<&str>) -> (f64, f64) {
        let edges = self.by_server.get(service).into_iter().flatten();
        edges
            .filter(|edge| edge.is_in(environment))
            .fold((0.0, 0.0), |(calls, failed), edge| (calls + edge.calls, failed + edge.failed))
    }
}

fn is_failing((calls, failed): (f64, f64)) -> bool {
    failed >= 1.0 && failed >= FAILING * calls
}

/// Maximum number of callers that the evidence lists. Longer paths are elided after the first service.
const NAMED: usize = 6;

fn evidence(trail: &[&Edge], cause: &str, (calls, failed): (f64, f64)) -> String {
    let mut way: Vec<&str> = trail.iter().map(|edge| edge.client.as_str()).collect();
    if way.len() > NAMED {
        way.drain(1..=way.len() - NAMED);
        way.insert(1, "…");
    }
    way.push(cause);
    let failing = format!("{failed:.0} of {calls:.0} calls to {cause} failed in the last 5 minutes");
    if trail.is_empty() {
        failing
    } else {
        format!("{failing}, and those that led there: {}", way.join(" → "))
    }
}
