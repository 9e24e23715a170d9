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

use super::objects::{Job, Namespace, Node, ObjectMeta, Pod, ReplicaSet, Resource, Service};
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
    pub(super) replica_sets: Option<Arc<ObjectMap<ReplicaSet>>>,
    pub(super) jobs: Option<Arc<ObjectMap<Job>>>,
    /// Whether pods get the name of their job, which needs no watch.
    pub(super) attaches_job_name: bool,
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
    workload: WorkloadNames,
}

/// The workloads that own a pod, as far as `attach_metadata` selects them.
#[derive(Default, PartialEq, Eq)]
struct WorkloadNames {
    deployment: Option<String>,
    job: Option<String>,
    cronjob: Option<String>,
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

    fn workload(&self, pod: &Pod) -> WorkloadNames {
        let namespace = &pod.metadata.namespace;
        let replica_set = pod.metadata.controller_name("ReplicaSet");
        let job = pod.metadata.controller_name("Job");
        WorkloadNames {
            deployment: find_controller(self.replica_sets.as_deref(), namespace, replica_set, "Deployment"),
            job: job.filter(|_| self.attaches_job_name).map(str::to_owned),
            cronjob: find_controller(self.jobs.as_deref(), namespace, job, "CronJob"),
        }
    }

    /// Returns the namespace that contains an object.
    fn namespace(&self, object: &ObjectMeta) -> Option<Arc<Namespace>> {
        self.namespaces.as_ref()?.get(&object_key("", &object.namespace)).cloned()
    }
}

/// Returns the name of an object's controller, if the object is known and its controller is of the given kind.
fn find_controller<T: Resource>(
    objects: Option<&ObjectMap<T>>,
    namespace: &str,
    name: Option<&str>,
    kind: &str,
) -> Option<String> {
    let object = objects?.get(&object_key(namespace, name?))?;
    object.metadata().controller_name(kind).map(str::to_owned)
}
