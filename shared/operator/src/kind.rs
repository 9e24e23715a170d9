//! The kinds of objects that are loaded.

use tricord_discovery::ObjectIdentity;
use tricord_model::named_enum;

named_enum! {
    /// A custom resource of the Prometheus Operator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum ObjectKind {
        /// Scrapes the endpoints of services.
        ServiceMonitor = "ServiceMonitor",
        /// Scrapes pods.
        PodMonitor = "PodMonitor",
        /// Defines rule groups.
        PrometheusRule = "PrometheusRule",
    }
}

impl ObjectKind {
    /// Returns the ID of an object, which starts the names of its scrape pools and is the file of its rule groups.
    pub(crate) fn object_id(self, object: &ObjectIdentity) -> String {
        let prefix = match self {
            Self::ServiceMonitor => "serviceMonitor",
            Self::PodMonitor => "podMonitor",
            Self::PrometheusRule => "prometheusRule",
        };
        format!("{prefix}/{}/{}", object.namespace, object.name)
    }

    /// Returns the maximum size of a `spec` as JSON. Each job of a monitor repeats parts of it.
    pub(crate) fn max_spec_bytes(self) -> usize {
        if self == Self::PrometheusRule { 1 << 20 } else { 128 << 10 }
    }
}
