//! Watches collections that are configuration instead of targets: custom resources, Secrets and ConfigMaps.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::sync::Notify;

use super::config::ObjectSelector;
use super::connection::ConnectionConfig;
use super::list_watch::Collection;
use super::store::{StoredObject, object_key};
use super::watches::{KubernetesWatches, SharedWatch};

/// An object of any kind. Its content is not validated, so an invalid object cannot fail the list that contains it.
#[derive(Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct KubernetesObject {
    /// The name and age.
    pub metadata: ObjectIdentity,
    /// The `spec` as JSON, or empty if there is none.
    #[serde(deserialize_with = "json_text")]
    pub spec: String,
    /// The `data` of a Secret or ConfigMap as JSON, or empty if there is none.
    #[serde(deserialize_with = "json_text")]
    pub data: String,
}

/// The metadata that does not change while an object exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObjectIdentity {
    /// The namespace, or empty for a cluster-wide object.
    pub namespace: String,
    /// The name.
    pub name: String,
    /// The creation time in UTC, in a format that sorts chronologically.
    pub creation_timestamp: Option<String>,
}

fn json_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Box::<RawValue>::deserialize(deserializer)?.get().to_owned())
}

impl StoredObject for KubernetesObject {
    // A custom resource has no objects until its definition is installed.
    const IS_OPTIONAL: bool = true;

    fn key(&self) -> String {
        object_key(&self.metadata.namespace, &self.metadata.name)
    }
}

/// Starts watches on one API server, and reports their changes. Clones share their state.
#[derive(Clone)]
pub struct ObjectWatcher {
    connection: ConnectionConfig,
    watches: KubernetesWatches,
    changed: Arc<Notify>,
}

impl ObjectWatcher {
    /// Creates a watcher that connects with `kubeconfig`, or with the pod's service account if the path is empty.
    #[must_use]
    pub fn new(kubeconfig: &Path) -> Self {
        let connection = if kubeconfig.as_os_str().is_empty() {
            ConnectionConfig::InCluster
        } else {
            ConnectionConfig::Kubeconfig(kubeconfig.to_owned())
        };
        Self { connection, watches: KubernetesWatches::default(), changed: Arc::default() }
    }

    /// Watches the objects at `path`, such as `api/v1/namespaces`, that match both selectors.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    #[must_use]
    pub fn watch(&self, path: String, label_selector: &str, field_selector: &str) -> ObjectWatch {
        let selector = ObjectSelector { label: label_selector.to_owned(), field: field_selector.to_owned() };
        let collection = Collection { connection: self.connection.clone(), path, selector };
        ObjectWatch(self.watches.subscribe_collection(collection, &self.changed))
    }

    /// Waits until the objects or the error of any watch have changed since the last call.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// The mirror of a collection. Dropping it stops the watch.
pub struct ObjectWatch(Arc<SharedWatch<KubernetesObject>>);

impl ObjectWatch {
    /// Returns the last known objects by `NAMESPACE/NAME`, or `None` until the first list is complete. An
    /// unchanged object keeps its `Arc`.
    #[must_use]
    pub fn objects(&self) -> Option<Arc<BTreeMap<String, Arc<KubernetesObject>>>> {
        self.0.store.snapshot()
    }

    /// Returns the reason why the mirror is currently not being updated.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.0.store.status().error
    }
}
