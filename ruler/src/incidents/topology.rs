//! Matches the service of an alert to the services in the graph and in the catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::is_compatible;

use super::catalog::{AlertIdentity, ServiceCandidate, ServiceCatalog};
use super::graph::{FailureOrigin, ServiceGraph};
use super::service_id::{ResolvedService, ServiceId};

/// The known services and their calls. A part is empty if its lookup failed.
#[derive(Default)]
pub(crate) struct ServiceTopology {
    pub(crate) graph: Arc<ServiceGraph>,
    pub(crate) catalog: Option<Arc<ServiceCatalog>>,
}

impl ServiceTopology {
    pub(super) fn cataloged(&self, name: &str) -> &[ServiceCandidate] {
        self.catalog.as_deref().map(|catalog| catalog.services(name)).unwrap_or_default()
    }

    /// Returns the services with this name whose namespaces are reliable.
    fn declared(&self, name: &str) -> Vec<&ServiceId> {
        let cataloged = self.cataloged(name).iter().filter(|candidate| candidate.is_declared);
        let mut services = self.graph.services(name);
        services.extend(cataloged.map(|candidate| &candidate.service));
        services
    }

    /// Returns the service that an alert is about. If the alert matches several environments or namespaces,
    /// returns the service whose cause has the most failed calls, or else only what they have in common.
    pub(crate) fn resolve(&self, alert: &AlertIdentity) -> Option<ResolvedService> {
        let known = alert.candidates.iter().find(|known| !self.declared(&known.service.name).is_empty());
        let candidate = known.or(alert.candidates.first())?;
        let name = &candidate.service.name;
        let in_graph = select_matches(self.graph.services(name), candidate);
        if let Some(service) = self.most_affected(&in_graph).or_else(|| common_identity(&in_graph)) {
            return Some(self.describe(service.or_environment(&alert.environment)));
        }
        let declared = common_identity(&select_matches(self.declared(name), candidate));
        let id =
            declared.as_ref().unwrap_or(&candidate.service).or_environment(&candidate.service.environment);
        let mut service = self.describe(id);
        // The catalog may have inferred the environment from one signal, and the others may lack it.
        let mut environments = self.cataloged(name).iter().map(|other| &other.service.environment);
        if environments.all(|other| is_compatible(other, &service.id.environment)) {
            service.selector.environment.clone_from(&alert.environment);
        }
        Some(service)
    }

    fn most_affected(&self, services: &[&ServiceId]) -> Option<ServiceId> {
        let failing =
            services.iter().copied().filter_map(|service| match self.graph.follow_failures(service) {
                FailureOrigin::Service { failed, .. } => Some((failed, service)),
                FailureOrigin::Cycle(_) | FailureOrigin::Healthy => None,
            });
        failing.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, service)| service.clone())
    }

    /// Adds the selector to a service.
    pub(super) fn describe(&self, id: ServiceId) -> ResolvedService {
        let mut namesakes = self.declared(&id.name);
        if namesakes.is_empty() {
            namesakes.extend(self.cataloged(&id.name).iter().map(|candidate| &candidate.service));
        }
        let is_name_shared = namesakes.iter().any(|other| {
            other.namespace != id.namespace && is_compatible(&other.environment, &id.environment)
        });
        let namespace = if is_name_shared { id.namespace.clone() } else { String::new() };
        ResolvedService { selector: ServiceId { namespace, ..id.clone() }, id }
    }

    /// Returns the service to analyze, as its spans identify it if it has any.
    pub(crate) fn analyzed_service(&self, service: &ResolvedService) -> ServiceId {
        let mut services = self.declared(&service.id.name);
        services.retain(|other| other.is_compatible_with(&service.id));
        // The graph of another generator, such as Tempo's, may lack the environments that the spans have.
        let has_environment =
            services.is_empty() || services.iter().any(|other| !other.environment.is_empty());
        let environment = if has_environment { service.id.environment.clone() } else { String::new() };
        ServiceId { environment, ..service.selector.clone() }
    }
}

/// Returns the `services` that `candidate` can refer to. They all have the candidate's name.
fn select_matches<'a>(mut services: Vec<&'a ServiceId>, candidate: &ServiceCandidate) -> Vec<&'a ServiceId> {
    let ServiceId { environment, namespace, .. } = &candidate.service;
    services.retain(|service| is_compatible(&service.environment, environment));
    let has_namespace = candidate.is_declared || !namespace.is_empty();
    if has_namespace && services.iter().any(|service| service.namespace == *namespace) {
        services.retain(|service| service.namespace == *namespace);
    } else if candidate.is_declared {
        services.retain(|service| is_compatible(&service.namespace, namespace));
    }
    if !environment.is_empty() && services.iter().any(|service| service.environment == *environment) {
        services.retain(|service| service.environment == *environment);
    }
    services
}

/// Returns the first service, with only the environment and the namespace that all `services` share.
fn common_identity(services: &[&ServiceId]) -> Option<ServiceId> {
    let shared = |field: fn(&ServiceId) -> &String| {
        let values: BTreeSet<&String> = services.iter().copied().map(field).collect();
        values.first().copied().filter(|_| values.len() == 1).cloned().unwrap_or_default()
    };
    Some(ServiceId {
        environment: shared(|service| &service.environment),
        namespace: shared(|service| &service.namespace),
        name: services.first()?.name.clone(),
    })
}
