//! The resolved identity of the source of telemetry.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::agreed_value;

/// A process, pod or node. A field is empty if it is unknown or ambiguous.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct ResourceIdentity {
    /// `deployment.environment.name`
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub environment: String,
    /// `service.namespace`, or the Kubernetes namespace of a service that does not declare its identity.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// `service.name`
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// `service.instance.id` or the `instance` label, or else the pod or the host.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub instance: String,
    /// The name of the pod.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pod: String,
    /// The Kubernetes namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pod_namespace: String,
    /// The Kubernetes node, or else the host.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// `service.version`, or else `container.image.tag`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The container image, with its tag if that is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// `vcs.repository.url.full`
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// `vcs.ref.head.revision`
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
}

impl ResourceIdentity {
    /// Returns the environment, the namespace and the name of the service.
    pub fn service_key(&self) -> [&str; 3] {
        [&self.environment, &self.namespace, &self.service].map(String::as_str)
    }

    /// Fills the environment and the namespace, if they are empty and `others` agree on them.
    pub fn fill_scope(&mut self, others: &[&Self]) {
        fill(&mut self.environment, others, |other| &other.environment);
        fill(&mut self.namespace, others, |other| &other.namespace);
    }

    /// Fills every empty field on which `others` agree.
    pub fn fill_all(&mut self, others: &[&Self]) {
        self.fill_scope(others);
        fill(&mut self.service, others, |other| &other.service);
        fill(&mut self.instance, others, |other| &other.instance);
        fill(&mut self.pod, others, |other| &other.pod);
        fill(&mut self.pod_namespace, others, |other| &other.pod_namespace);
        fill(&mut self.node, others, |other| &other.node);
        fill(&mut self.version, others, |other| &other.version);
        fill(&mut self.image, others, |other| &other.image);
        fill(&mut self.repository, others, |other| &other.repository);
        fill(&mut self.revision, others, |other| &other.revision);
    }
}

fn fill(field: &mut String, others: &[&ResourceIdentity], get: fn(&ResourceIdentity) -> &String) {
    if field.is_empty() {
        field.push_str(agreed_value(others.iter().map(|other| get(other).as_str())).unwrap_or_default());
    }
}
