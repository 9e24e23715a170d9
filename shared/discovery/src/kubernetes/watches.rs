//! Shares list-and-watch tasks between sources, so that many jobs cost the API server no more than one.

use std::any::Any;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::config::KubernetesSource;
use super::list_watch::{self, Collection};
use super::objects::Resource;
use super::store::{ObjectStore, StoredObject};

/// The running list-and-watch tasks.
#[derive(Clone, Default)]
pub(crate) struct KubernetesWatches {
    entries: Arc<Mutex<Vec<WatchEntry>>>,
}

struct WatchEntry {
    collection: Collection,
    /// A [`SharedWatch`] of the collection's resource type.
    watch: Weak<dyn Any + Send + Sync>,
}

/// A store and the task that updates it. The task stops when the last user drops the watch.
pub(super) struct SharedWatch<T> {
    pub(super) store: Arc<ObjectStore<T>>,
    task: JoinHandle<()>,
}

impl<T> Drop for SharedWatch<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl KubernetesWatches {
    /// Returns the watch of the objects that `source` selects in `namespace`, or in all namespaces, and
    /// starts it if necessary. `changed` is notified of later changes.
    pub(super) fn subscribe<T: Resource>(
        &self,
        source: &KubernetesSource,
        namespace: Option<&str>,
        changed: &Arc<Notify>,
    ) -> Arc<SharedWatch<T>> {
        let collection = Collection {
            connection: source.connection.clone(),
            path: match namespace.filter(|_| T::IS_NAMESPACED) {
                Some(namespace) => format!("{}/namespaces/{namespace}/{}", T::API_PATH, T::PLURAL),
                None => format!("{}/{}", T::API_PATH, T::PLURAL),
            },
            selector: T::ROLE.and_then(|role| source.selectors.get(&role)).cloned().unwrap_or_default(),
        };
        self.subscribe_collection(collection, changed)
    }

    /// Like [`KubernetesWatches::subscribe`], for any collection.
    pub(super) fn subscribe_collection<T: StoredObject>(
        &self,
        collection: Collection,
        changed: &Arc<Notify>,
    ) -> Arc<SharedWatch<T>> {
        let mut entries = self.entries.lock();
        entries.retain(|entry| entry.watch.strong_count() > 0);
        let running = entries
            .iter()
            .filter(|entry| entry.collection == collection)
            .find_map(|entry| entry.watch.upgrade()?.downcast::<SharedWatch<T>>().ok());
        let watch = running.unwrap_or_else(|| {
            let store = Arc::new(ObjectStore::<T>::new());
            let task = tokio::spawn(list_watch::run(collection.clone(), Arc::clone(&store)));
            let watch = Arc::new(SharedWatch { store, task });
            let erased: Arc<dyn Any + Send + Sync> = watch.clone();
            entries.push(WatchEntry { collection, watch: Arc::downgrade(&erased) });
            watch
        });
        watch.store.subscribe(changed);
        watch
    }
}
