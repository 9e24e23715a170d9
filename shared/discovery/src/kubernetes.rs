//! Kubernetes service discovery, with the targets and labels of Prometheus' `kubernetes_sd_configs`.
//!
//! The API is read as JSON over plain HTTP, because `kube` would add about 50 crates for two kinds of
//! request. Each collection, such as the pods of a namespace, is mirrored in memory by one list-and-watch
//! task that all sources share. A mirror keeps its objects while the API server is unreachable.
//!
//! A source joins the objects of its role with related objects, such as the pods of an endpoint, and
//! publishes the targets at most once per [`PUBLISH_INTERVAL`]. It rebuilds labels only for objects whose
//! inputs have changed.

mod config;
mod connection;
mod kubeconfig;
mod list_watch;
mod object_watcher;
mod objects;
mod store;
mod target_cache;
mod targets;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tricord_runtime::blocking;

use crate::source::TargetPublisher;
pub use config::KubernetesSdConfig;
pub(crate) use config::KubernetesSource;
use config::Role;
pub use object_watcher::{KubernetesObject, ObjectIdentity, ObjectWatch, ObjectWatcher};
use objects::{EndpointSlice, Endpoints, Ingress, Node, Pod, Service};
use target_cache::TargetCache;
use targets::TargetObject;
pub(crate) use watches::KubernetesWatches;

/// The minimum time between two updates of a source's targets.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
const OWN_NAMESPACE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Publishes the targets of `source` until the future is dropped.
pub(crate) async fn run(
    mut source: KubernetesSource,
    watches: KubernetesWatches,
    publisher: TargetPublisher,
) {
    while source.includes_own_namespace {
        match blocking(connection::read_own_namespace).await {
            Ok(namespace) => {
                source.namespaces.insert(namespace);
                break;
            }
            Err(error) => publisher.fail(format!("kubernetes_sd_configs: own_namespace: {error}")),
        }
        tokio::time::sleep(OWN_NAMESPACE_RETRY_INTERVAL).await;
    }
    match source.role {
        Role::Pod => publish_targets::<Pod>(&source, &watches, &publisher).await,
        Role::Endpoints => publish_targets::<Endpoints>(&source, &watches, &publisher).await,
        Role::EndpointSlice => publish_targets::<EndpointSlice>(&source, &watches, &publisher).await,
        Role::Service => publish_targets::<Service>(&source, &watches, &publisher).await,
        Role::Node => publish_targets::<Node>(&source, &watches, &publisher).await,
        Role::Ingress => publish_targets::<Ingress>(&source, &watches, &publisher).await,
    }
}

async fn publish_targets<T: TargetObject>(
    source: &KubernetesSource,
    watches: &KubernetesWatches,
    publisher: &TargetPublisher,
) {
    let changed = Arc::new(Notify::new());
    let namespaces: Vec<Option<&str>> = if source.namespaces.is_empty() || !T::IS_NAMESPACED {
        vec![None]
    } else {
        source.namespaces.iter().map(|namespace| Some(namespace.as_str())).collect()
    };
    let mut caches = Vec::new();
    for namespace in namespaces {
        caches.push(TargetCache::<T>::subscribe(source, namespace, watches, &changed));
    }
    loop {
        // Publishing before every namespace has a result would report a partial list as complete.
        if caches.iter().all(TargetCache::is_settled) {
            let error = caches.iter().find_map(TargetCache::error);
            let (updated, is_changed) = blocking(move || {
                let mut is_changed = false;
                for cache in &mut caches {
                    is_changed |= cache.update();
                }
                (caches, is_changed)
            })
            .await;
            caches = updated;
            // One failing namespace does not hold back the targets of the others.
            if is_changed || error.is_none() {
                let mut targets = Vec::new();
                for cache in &caches {
                    targets.extend(cache.targets().cloned());
                }
                publisher.publish(targets.into());
            }
            if let Some(error) = error {
                publisher.fail(format!("kubernetes_sd_configs: {error}"));
            }
            tokio::time::sleep(PUBLISH_INTERVAL).await;
        }
        changed.notified().await;
    }
}
