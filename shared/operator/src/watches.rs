//! The watches of a loader: its objects, their namespaces, and the Secrets and ConfigMaps that they refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_discovery::{KubernetesObject, ObjectWatch, ObjectWatcher};

use crate::config::Config;
use crate::error::{Result, TranslationError, reject};
use crate::kind::ObjectKind;

const OPERATOR_API: &str = "apis/monitoring.coreos.com/v1";
/// Helm stores each release in a large Secret, which no monitor needs.
const SECRET_FIELD_SELECTOR: &str = "type!=helm.sh/release.v1";

/// A kind of object whose `data` a monitor can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataKind {
    Secret,
    ConfigMap,
}

impl DataKind {
    pub(crate) fn name(self) -> &'static str {
        if self == Self::Secret { "Secret" } else { "ConfigMap" }
    }
}

/// The selected objects, from oldest to newest.
pub(crate) struct ObjectListing {
    pub(crate) objects: Vec<(ObjectKind, Arc<KubernetesObject>)>,
    /// Whether every collection has been listed once.
    pub(crate) is_complete: bool,
}

/// The running watches. All monitors of a namespace share one watch of its Secrets and one of its ConfigMaps.
pub(crate) struct Watches {
    watcher: ObjectWatcher,
    objects: Vec<(ObjectKind, ObjectWatch)>,
    /// The namespaces that match `operator.namespace_selector`, if it is set.
    namespaces: Option<ObjectWatch>,
    /// By kind and namespace.
    data: BTreeMap<(DataKind, String), ObjectWatch>,
    /// The keys of `data` that were looked up since the last [`Watches::update_data_watches`].
    used_data: BTreeSet<(DataKind, String)>,
}

impl Watches {
    pub(crate) fn start(config: &Config, kinds: &[ObjectKind]) -> Self {
        let watcher = ObjectWatcher::new(&config.kubeconfig);

        let mut scopes: BTreeSet<String> =
            config.namespaces.iter().map(|name| format!("{OPERATOR_API}/namespaces/{name}")).collect();
        if scopes.is_empty() {
            scopes.insert(OPERATOR_API.to_owned());
        }
        let mut objects = Vec::new();
        for kind in kinds {
            for scope in &scopes {
                objects.push((
                    *kind,
                    watcher.watch(collection_path(scope, kind.as_str()), &config.selector, ""),
                ));
            }
        }

        let selector = &config.namespace_selector;
        let namespaces =
            (!selector.is_empty()).then(|| watcher.watch("api/v1/namespaces".to_owned(), selector, ""));
        Self { watcher, objects, namespaces, data: BTreeMap::new(), used_data: BTreeSet::new() }
    }

    pub(crate) async fn changed(&self) {
        self.watcher.changed().await;
    }

    pub(crate) fn list(&self) -> ObjectListing {
        let mut listing = ObjectListing { objects: Vec::new(), is_complete: true };
        for (kind, watch) in &self.objects {
            match watch.objects() {
                Some(objects) => {
                    listing.objects.extend(objects.values().map(|object| (*kind, object.clone())))
                }
                None => listing.is_complete = false,
            }
        }

        if let Some(watch) = &self.namespaces {
            let namespaces = watch.objects();
            listing.is_complete &= namespaces.is_some();
            let namespaces = namespaces.unwrap_or_default();
            listing
                .objects
                .retain(|(_, object)| namespaces.contains_key(&format!("/{}", object.metadata.namespace)));
        }

        // The sort is stable, so objects of the same age have the same order in every process.
        listing
            .objects
            .sort_by(|(_, a), (_, b)| a.metadata.creation_timestamp.cmp(&b.metadata.creation_timestamp));
        listing
    }

    /// Returns a Secret or ConfigMap. It is pending until [`Watches::update_data_watches`] has started the watch
    /// of its namespace and that watch has a result.
    pub(crate) fn find_data(
        &mut self,
        kind: DataKind,
        namespace: &str,
        name: &str,
    ) -> Result<Arc<KubernetesObject>> {
        let key = (kind, namespace.to_owned());
        self.used_data.insert(key.clone());
        let watch = self.data.get(&key).ok_or(TranslationError::Pending)?;

        let Some(objects) = watch.objects() else {
            return watch.error().map_or(Err(TranslationError::Pending), reject);
        };
        match objects.get(&format!("{namespace}/{name}")) {
            Some(object) => Ok(object.clone()),
            None => reject(format!("{} {name:?} does not exist in the monitor's namespace", kind.name())),
        }
    }

    /// Starts the watches that lookups have needed since the last call, and stops the others.
    pub(crate) fn update_data_watches(&mut self) {
        let used = std::mem::take(&mut self.used_data);
        self.data.retain(|key, _| used.contains(key));

        for key in used {
            let path = collection_path(&format!("api/v1/namespaces/{}", key.1), key.0.name());
            let fields = if key.0 == DataKind::Secret { SECRET_FIELD_SELECTOR } else { "" };
            self.data.entry(key).or_insert_with(|| self.watcher.watch(path, "", fields));
        }
    }

    /// Returns the kind of each watch, with its error if it is failing.
    pub(crate) fn errors(&self) -> Vec<(&'static str, Option<String>)> {
        let objects = self.objects.iter().map(|(kind, watch)| (kind.as_str(), watch.error()));
        let namespaces = self.namespaces.iter().map(|watch| ("Namespace", watch.error()));
        let data = self.data.iter().map(|((kind, _), watch)| (kind.name(), watch.error()));
        objects.chain(namespaces).chain(data).collect()
    }
}

fn collection_path(scope: &str, kind: &str) -> String {
    format!("{scope}/{}s", kind.to_lowercase())
}
