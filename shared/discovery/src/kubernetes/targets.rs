//! Converts Kubernetes objects to targets. Each role has a submodule.

mod endpoints;
mod ingress;
mod labels;
mod node;
mod pod;
mod service;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tricord_relabel::LabelSet;

use super::objects::{Namespace, Node, ObjectMeta, Pod, Resource, Service};
use super::store::{ObjectMap, object_key};

/// An object that a role turns into targets.
pub(super) trait TargetObject: Resource {
    /// Looks up the other objects that the targets depend on. This runs on every update and must be cheap.
    fn related(&self, cluster: &ClusterSnapshot) -> RelatedObjects {
        RelatedObjects { namespace: cluster.namespace(self.metadata()), ..RelatedObjects::default() }
    }

    /// Builds the targets from the result of [`TargetObject::related`].
    fn targets(&self, related: &RelatedObjects) -> Vec<LabelSet>;
}

/// The objects that targets can refer to. A resource is `None` if the source does not watch it.
#[derive(Default)]
pub(super) struct ClusterSnapshot {
    pub(super) pods: Option<Arc<ObjectMap<Pod>>>,
    pub(super) services: Option<Arc<ObjectMap<Service>>>,
    pub(super) nodes: Option<Arc<ObjectMap<Node>>>,
    pub(super) namespaces: Option<Arc<ObjectMap<Namespace>>>,
}

/// The other objects that contribute labels to the targets of one object.
#[derive(Default, PartialEq, Eq)]
pub(super) struct RelatedObjects {
    namespace: Option<Arc<Namespace>>,
    service: Option<Arc<Service>>,
    /// One entry per endpoint, in order. A pod has one entry, or none if it must not be scraped.
    backends: Vec<BackendObjects>,
}

/// The pod and the node of an address.
#[derive(PartialEq, Eq)]
struct BackendObjects {
    pod: Option<Arc<Pod>>,
    node: Option<Arc<Node>>,
}

impl ClusterSnapshot {
    fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.pods.as_ref()?.get(&object_key(namespace, name)).cloned()
    }

    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.services.as_ref()?.get(&object_key(namespace, name)).cloned()
    }

    fn node(&self, name: &str) -> Option<Arc<Node>> {
        self.nodes.as_ref()?.get(&object_key("", name)).cloned()
    }

    /// Returns the namespace that contains an object.
    fn namespace(&self, object: &ObjectMeta) -> Option<Arc<Namespace>> {
        self.namespaces.as_ref()?.get(&object_key("", &object.namespace)).cloned()
    }
}
