//! Cache of the targets of one source in one namespace, or in all namespaces.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use tokio::sync::Notify;
use tricord_relabel::LabelSet;

use super::config::{KubernetesSource, Role};
use super::objects::{Job, Namespace, Node, Pod, ReplicaSet, Resource, Service};
use super::store::{ObjectMap, StoreStatus};
use super::targets::{ClusterSnapshot, RelatedObjects, TargetObject};
use super::watches::{KubernetesWatches, SharedWatch};

/// The watches that a role needs, and the targets of each object of that role.
pub(super) struct TargetCache<T> {
    objects: Arc<SharedWatch<T>>,
    pods: Option<Arc<SharedWatch<Pod>>>,
    services: Option<Arc<SharedWatch<Service>>>,
    nodes: Option<Arc<SharedWatch<Node>>>,
    namespaces: Option<Arc<SharedWatch<Namespace>>>,
    replica_sets: Option<Arc<SharedWatch<ReplicaSet>>>,
    jobs: Option<Arc<SharedWatch<Job>>>,
    attaches_job_name: bool,
    entries: BTreeMap<String, CachedTargets<T>>,
}

/// The targets of an object, and the inputs that they were built from.
struct CachedTargets<T> {
    object: Arc<T>,
    related: RelatedObjects,
    targets: Vec<Arc<LabelSet>>,
}

impl<T: TargetObject> TargetCache<T> {
    pub(super) fn subscribe(
        source: &KubernetesSource,
        namespace: Option<&str>,
        watches: &KubernetesWatches,
        changed: &Arc<Notify>,
    ) -> Self {
        let has_endpoints = matches!(source.role, Role::Endpoints | Role::EndpointSlice);
        let has_pods = has_endpoints || source.role == Role::Pod;
        let needs_nodes = source.attach_metadata.node && has_pods;
        let needs_replica_sets = source.attach_metadata.deployment && has_pods;
        let needs_jobs = source.attach_metadata.cronjob && has_pods;
        let needs_namespaces = source.attach_metadata.namespace && T::IS_NAMESPACED;
        Self {
            objects: watches.subscribe(source, namespace, changed),
            pods: has_endpoints.then(|| watches.subscribe(source, namespace, changed)),
            services: has_endpoints.then(|| watches.subscribe(source, namespace, changed)),
            nodes: needs_nodes.then(|| watches.subscribe(source, namespace, changed)),
            namespaces: needs_namespaces.then(|| watches.subscribe(source, namespace, changed)),
            replica_sets: needs_replica_sets.then(|| watches.subscribe(source, namespace, changed)),
            jobs: needs_jobs.then(|| watches.subscribe(source, namespace, changed)),
            attaches_job_name: source.attach_metadata.job,
            entries: BTreeMap::new(),
        }
    }

    fn statuses(&self) -> Vec<StoreStatus> {
        let statuses = [
            Some(self.objects.store.status()),
            self.pods.as_ref().map(|watch| watch.store.status()),
            self.services.as_ref().map(|watch| watch.store.status()),
            self.nodes.as_ref().map(|watch| watch.store.status()),
            self.namespaces.as_ref().map(|watch| watch.store.status()),
            self.replica_sets.as_ref().map(|watch| watch.store.status()),
            self.jobs.as_ref().map(|watch| watch.store.status()),
        ];
        statuses.into_iter().flatten().collect()
    }

    /// Returns whether every watch has succeeded or failed at least once.
    pub(super) fn is_settled(&self) -> bool {
        self.statuses().iter().all(|status| status.is_listed || status.error.is_some())
    }

    pub(super) fn error(&self) -> Option<String> {
        self.statuses().into_iter().find_map(|status| status.error)
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Arc<LabelSet>> {
        self.entries.values().flat_map(|entry| &entry.targets)
    }

    /// Rebuilds the targets whose inputs have changed, and returns whether any target differs. There are no
    /// targets until all watches have been listed, because their labels would be incomplete.
    pub(super) fn update(&mut self) -> bool {
        if !self.statuses().iter().all(|status| status.is_listed) {
            return false;
        }
        let objects = self.objects.store.snapshot().unwrap_or_default();
        let cluster = ClusterSnapshot {
            pods: snapshot(self.pods.as_deref()),
            services: snapshot(self.services.as_deref()),
            nodes: snapshot(self.nodes.as_deref()),
            namespaces: snapshot(self.namespaces.as_deref()),
            replica_sets: snapshot(self.replica_sets.as_deref()),
            jobs: snapshot(self.jobs.as_deref()),
            attaches_job_name: self.attaches_job_name,
        };
        let count = self.entries.len();
        self.entries.retain(|key, _| objects.contains_key(key));
        let mut is_changed = self.entries.len() != count;
        for (key, object) in objects.iter() {
            let related = object.related(&cluster);
            let cached = self.entries.get(key);
            if cached.is_some_and(|cached| Arc::ptr_eq(&cached.object, object) && cached.related == related) {
                continue;
            }
            let previous = cached.map(|cached| cached.targets.as_slice()).unwrap_or_default();
            let targets = reuse_unchanged(object.targets(&related), previous);
            is_changed |= targets.as_slice() != previous;
            self.entries.insert(key.clone(), CachedTargets { object: Arc::clone(object), related, targets });
        }
        is_changed
    }
}

fn snapshot<T: Resource>(watch: Option<&SharedWatch<T>>) -> Option<Arc<ObjectMap<T>>> {
    watch?.store.snapshot()
}

/// Keeps the allocations of unchanged targets, which subscribers still hold and can compare by pointer.
fn reuse_unchanged(targets: Vec<LabelSet>, previous: &[Arc<LabelSet>]) -> Vec<Arc<LabelSet>> {
    let previous: HashSet<Arc<LabelSet>> = previous.iter().cloned().collect();
    let reuse = |labels: LabelSet| previous.get(&labels).cloned().unwrap_or_else(|| Arc::new(labels));
    targets.into_iter().map(reuse).collect()
}
