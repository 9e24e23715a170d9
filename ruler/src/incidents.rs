//! Which alerts belong to one incident, and what has likely caused it: a function of an alert's labels and of the calls
//! between services, so that whoever evaluates a group comes to the same answer. No clock, no I/O.
//!
//! From an alert's service the way leads down along calls that fail, each time to the callee that fails most, until the
//! callees of a service are well. Healthy calls join nothing, so that a service that everybody calls does not either.

mod place;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::Labels;

use place::within;
pub(crate) use place::{Place, environment};

/// The label with the name of an alert.
const ALERT_NAME: &str = "alertname";
/// From this part of calls on they count as failing. Some fail at any time.
const FAILING: f64 = 0.01;
/// Calls that a service makes explain its own failures when they make up this part of them.
const EXPLAINS: f64 = 0.2;
/// Where callers see no failures, this part of the calls below must fail: a service copes with some.
const HANDLED: f64 = 0.1;
/// Longer ways are cut.
const MAX_STEPS: usize = 100;

/// The calls from one service to another in the last minutes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Edge {
    pub(crate) client: String,
    pub(crate) server: String,
    /// `None` where nobody says.
    pub(crate) environment: Option<String>,
    pub(crate) calls: f64,
    pub(crate) failed: f64,
}

/// Who calls whom.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Graph {
    by_client: BTreeMap<String, Vec<Arc<Edge>>>,
    by_server: BTreeMap<String, Vec<Arc<Edge>>>,
}

/// What an alert has to do with the cause of its incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It tells of the cause.
    Cause,
    /// It tells of a service that calls the cause, maybe through others.
    Symptom,
}

/// The incident of an alert.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Incident {
    /// The same for all alerts of the incident.
    pub(crate) id: String,
    /// `None` where there is no evidence for a cause.
    pub(crate) role: Option<Role>,
    pub(crate) cause: Option<Cause>,
}

/// What has likely caused an incident.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cause {
    pub(crate) place: Place,
    /// Why, for people.
    pub(crate) evidence: String,
}

/// Where the failing calls of a service lead.
#[derive(Debug, PartialEq)]
enum End<'a> {
    /// To a service whose own callees are well, over these calls.
    Service(Vec<&'a Edge>),
    /// To services that fail for each other; the first of them by name.
    Circle(&'a str),
}

impl Role {
    /// The word for it, as in the label `incident_role`.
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

    /// The incident of an alert that belongs to a place. Without a cause the alerts of a service are one, if others call it or
    /// it calls others; elsewhere a label such as `job` may stand for half a data centre, and the alerts of one name are one.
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

    /// The environment of a service that is in one alone.
    fn only_environment(&self, service: &str) -> Option<String> {
        let edges = self.by_client.get(service).into_iter().chain(self.by_server.get(service)).flatten();
        let mut named = edges.filter_map(|edge| edge.environment.as_ref());
        let first = named.next()?;
        named.all(|other| other == first).then(|| first.clone())
    }

    /// Follows failing calls from a service down.
    fn follow(&self, from: &Place) -> End<'_> {
        let environment = from.environment.as_deref();
        let mut trail: Vec<&Edge> = Vec::new();
        let mut here = from.service.as_str();
        while trail.len() < MAX_STEPS {
            let Some(edge) = self.worst_callee(here, environment) else { break };
            trail.push(edge);
            here = &edge.server;
            // Whoever is on the way twice is in a circle, which starts at the first time.
            if let Some(at) = trail.iter().position(|before| before.client == *here) {
                let circle = trail.get(at..).unwrap_or_default().iter();
                return End::Circle(circle.map(|edge| edge.client.as_str()).min().unwrap_or_default());
            }
        }
        End::Service(trail)
    }

    /// The calls that explain best why a service fails, if any do.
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

    /// How often a service was called, and how often in vain.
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

/// How many services of a way are named.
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
