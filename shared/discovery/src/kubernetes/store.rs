//! The in-memory mirror of one collection of Kubernetes objects.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::objects::Resource;

/// Objects by [`object_key`]. An unchanged object keeps its `Arc`, so comparing it is a pointer comparison.
pub(super) type ObjectMap<T> = BTreeMap<String, Arc<T>>;

/// Returns the key of an object. `namespace` is empty for nodes and namespaces.
pub(super) fn object_key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// An object that a store can hold.
pub(super) trait StoredObject: DeserializeOwned + Eq + Send + Sync + 'static {
    /// Whether a collection that the API server does not know counts as empty.
    const IS_OPTIONAL: bool = false;

    /// Returns the [`object_key`].
    fn key(&self) -> String;
}

impl<T: Resource> StoredObject for T {
    fn key(&self) -> String {
        object_key(&self.metadata().namespace, &self.metadata().name)
    }
}

/// The last known objects of a collection. Notifies its subscribers of every change.
pub(super) struct ObjectStore<T> {
    state: Mutex<StoreState<T>>,
}

struct StoreState<T> {
    /// `None` until the first list is complete. Copied on write while a snapshot is in use.
    objects: Option<Arc<ObjectMap<T>>>,
    error: Option<String>,
    subscribers: Vec<Weak<Notify>>,
}

impl<T> StoreState<T> {
    fn notify(&self) {
        for subscriber in self.subscribers.iter().filter_map(Weak::upgrade) {
            subscriber.notify_one();
        }
    }
}

impl<T: StoredObject> ObjectStore<T> {
    pub(super) fn new() -> Self {
        Self { state: Mutex::new(StoreState { objects: None, error: None, subscribers: Vec::new() }) }
    }

    pub(super) fn subscribe(&self, changed: &Arc<Notify>) {
        let mut state = self.state.lock();
        state.subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        state.subscribers.push(Arc::downgrade(changed));
    }

    /// Returns the current objects, or `None` until the first list is complete.
    pub(super) fn snapshot(&self) -> Option<Arc<ObjectMap<T>>> {
        self.state.lock().objects.clone()
    }

    pub(super) fn status(&self) -> StoreStatus {
        let state = self.state.lock();
        StoreStatus { is_listed: state.objects.is_some(), error: state.error.clone() }
    }

    pub(super) fn set_error(&self, error: Option<String>) {
        let mut state = self.state.lock();
        if state.error != error {
            state.error = error;
            state.notify();
        }
    }

    /// Replaces all objects with the result of a list.
    pub(super) fn replace(&self, objects: ObjectMap<T>) {
        let mut state = self.state.lock();
        state.objects = Some(Arc::new(objects));
        state.notify();
    }

    /// Adds or updates an object, and returns the number of objects.
    pub(super) fn insert(&self, object: T) -> usize {
        let key = object.key();
        let mut state = self.state.lock();
        let objects = state.objects.get_or_insert_default();
        if objects.get(&key).is_some_and(|known| **known == object) {
            return objects.len();
        }
        Arc::make_mut(objects).insert(key, Arc::new(object));
        let count = objects.len();
        state.notify();
        count
    }

    pub(super) fn remove(&self, object: &T) {
        let mut state = self.state.lock();
        Arc::make_mut(state.objects.get_or_insert_default()).remove(&object.key());
        state.notify();
    }
}

/// Whether a store has been filled, and why it is currently not being updated.
pub(super) struct StoreStatus {
    pub(super) is_listed: bool,
    pub(super) error: Option<String>,
}
