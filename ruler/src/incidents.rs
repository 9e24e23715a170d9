//! Groups alerts into incidents and finds each incident's likely cause. This module has no clock and does no
//! I/O.
//!
//! `topology` matches an alert to a service of the service graph or the catalog. The cause is the top-ranked
//! result of root cause analysis if one is available. Otherwise `graph` follows the failing calls.

mod catalog;
mod changes;
mod graph;
mod service_id;
#[cfg(test)]
mod tests;
mod topology;

pub use catalog::{AlertIdentity, ServiceCandidate, ServiceCatalog};
pub use changes::ServiceChange;
pub use graph::CallEdge;
pub(crate) use graph::ServiceGraph;
pub use service_id::{ResolvedService, ServiceId};
pub(crate) use topology::ServiceTopology;

use tricord_model::{is_compatible, named_enum};

use graph::FailureOrigin;
use service_id::qualified_name;

named_enum! {
    /// The relation of an alert to the cause of its incident, and the value of the `incident_role` label.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) enum IncidentRole {
        /// The alert is about the service that caused the incident.
        Cause = "cause",
        /// The alert is about a service that the cause affects.
        Symptom = "symptom",
    }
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
    pub(crate) service: ResolvedService,
    /// The name in notifications: that of the blamed entity if there is one, or else that of the service.
    pub(crate) name: String,
    /// A human-readable description of the evidence.
    pub(crate) evidence: String,
}

/// The entity that a root cause analysis blames, in relation to the suspected service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlamedEntity {
    /// The service itself.
    Service,
    /// The host with this name, on which the service runs.
    Host(String),
    /// A system without spans that the service calls, such as a database.
    Peer(String),
}

/// The top-ranked result of a root cause analysis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RankedCause {
    /// The suspected service.
    pub service: ServiceId,
    /// The entity at fault.
    pub entity: BlamedEntity,
    /// States what broke, in which period, who is affected and the next step.
    pub summary: String,
}

impl Incident {
    /// Returns an incident without a cause.
    pub(crate) fn named(environment: &str, name: &str) -> Self {
        Self { id: qualified_name(environment, name), role: None, cause: None }
    }
}

impl ServiceTopology {
    /// Returns the incident of an alert on `service`. `ranked` is the result of its root cause analysis.
    ///
    /// If no cause is found, all alerts of a service in the graph form one incident. For a service outside
    /// the graph, the incident ID also includes the alert name, because one `job` such as `node` can cover
    /// many unrelated targets.
    pub(crate) fn find_incident(
        &self,
        alert_name: &str,
        service: &ResolvedService,
        ranked: Option<&RankedCause>,
    ) -> Incident {
        let ResolvedService { id, selector } = service;

        if let Some(ranked) =
            ranked.filter(|cause| is_compatible(&cause.service.environment, &id.environment))
        {
            let service = ranked.service.or_environment(&id.environment);
            let (cause, entity) = match &ranked.entity {
                BlamedEntity::Service => (service, None),
                BlamedEntity::Host(name) => (service, Some(name.as_str())),
                BlamedEntity::Peer(name) => (self.locate_failing_peer(&service), Some(name.as_str())),
            };
            return self.incident_with_cause(id, cause, entity, ranked.summary.clone());
        }

        let is_in_graph = self.graph.services(&id.name).iter().any(|other| other.is_compatible_with(id));
        match self.graph.follow_failures(id) {
            FailureOrigin::Service { service, evidence, .. } => {
                self.incident_with_cause(id, service, None, evidence)
            }
            FailureOrigin::Cycle(first) => {
                Incident::named("", &self.describe(first).selector.qualified_name())
            }
            FailureOrigin::Healthy if is_in_graph => Incident::named("", &selector.qualified_name()),
            FailureOrigin::Healthy => {
                Incident::named(&selector.environment, &format!("{alert_name} {selector}"))
            }
        }
    }

    /// Returns the failing system without spans that a service calls, or else the service. The name comes from the
    /// graph, so that alerts with and without a ranking get the same incident.
    fn locate_failing_peer(&self, cause: &ServiceId) -> ServiceId {
        match self.graph.worst_callee(cause).filter(|edge| edge.is_virtual) {
            Some(edge) => edge.server.or_environment(&cause.environment),
            None => cause.clone(),
        }
    }

    fn incident_with_cause(
        &self,
        service: &ServiceId,
        cause: ServiceId,
        entity: Option<&str>,
        evidence: String,
    ) -> Incident {
        let cause = self.describe(cause);
        let id = cause.selector.qualified_name();
        let name =
            entity.map_or_else(|| id.clone(), |name| qualified_name(&cause.selector.environment, name));

        // A service without a namespace can call a namesake that has one.
        let is_cause = cause.id.is_compatible_with(service)
            && (cause.selector.namespace.is_empty() || cause.id.namespace == service.namespace);
        Incident {
            id,
            role: Some(if is_cause { IncidentRole::Cause } else { IncidentRole::Symptom }),
            cause: Some(IncidentCause { service: cause, name, evidence }),
        }
    }
}
