//! The ruler's view of the resource catalog.

use std::collections::BTreeMap;

use tricord_model::Labels;

use super::service_id::ServiceId;

/// A service that the catalog lists, or that an alert may be about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceCandidate {
    /// The service.
    pub service: ServiceId,
    /// Whether the namespace is known to be `service.namespace`. Otherwise it may be a Kubernetes namespace.
    pub is_declared: bool,
}

/// What the labels of an alert refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertIdentity {
    /// The environment in the alert's own labels, or empty.
    pub environment: String,
    /// The services that the alert may be about, the most likely first.
    pub candidates: Vec<ServiceCandidate>,
    /// Whether the alert names a pod, from which the catalog may find a service.
    pub has_pod: bool,
}

type IdentifyAlert = dyn Fn(&Labels) -> AlertIdentity + Send + Sync;

/// A snapshot of the resource catalog.
pub struct ServiceCatalog {
    by_name: BTreeMap<String, Vec<ServiceCandidate>>,
    identify: Box<IdentifyAlert>,
}

impl ServiceCatalog {
    /// Creates a snapshot from the catalog's services and a function that resolves an alert's labels.
    #[must_use]
    pub fn new(
        services: Vec<ServiceCandidate>,
        identify: impl Fn(&Labels) -> AlertIdentity + Send + Sync + 'static,
    ) -> Self {
        let mut by_name: BTreeMap<String, Vec<ServiceCandidate>> = BTreeMap::new();
        for candidate in services {
            by_name.entry(candidate.service.name.clone()).or_default().push(candidate);
        }
        Self { by_name, identify: Box::new(identify) }
    }

    /// Resolves an alert's labels. The cost can be proportional to the size of the catalog.
    pub(crate) fn identify(&self, alert: &Labels) -> AlertIdentity {
        (self.identify)(alert)
    }

    pub(super) fn services(&self, name: &str) -> &[ServiceCandidate] {
        self.by_name.get(name).map(Vec::as_slice).unwrap_or_default()
    }
}
