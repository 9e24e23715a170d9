//! The typed client of the configuration store.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tricord_model::Tenant;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use crate::cluster::ClusterHandle;
use crate::namespaces::Namespace;
use crate::precondition::{ETag, Precondition};

/// Maximum number of commits for one write while other clients change the same object.
const MAX_WRITE_ATTEMPTS: usize = 16;

/// A kind of object in the configuration store. Its JSON form is a storage format.
pub trait StoredObject: Serialize + DeserializeOwned {
    /// The namespace, which must be listed in [`namespaces::ALL`](crate::namespaces::ALL).
    const NAMESPACE: &'static Namespace;
}

/// A local copy of a tenant's objects of one kind. It is empty until the first refresh. To watch the objects,
/// refresh the copy whenever [`ClusterHandle::subscribe_store`] reports a change.
pub struct ObjectCollection<T> {
    copy: RecordCopy,
    object_type: PhantomData<fn() -> T>,
}

impl<T: StoredObject> ObjectCollection<T> {
    /// Creates an empty copy.
    #[must_use]
    pub fn new(cluster: ClusterHandle, tenant: &Tenant) -> Self {
        let collection = T::NAMESPACE.collection(tenant);
        let copy = RecordCopy { cluster, collection, revision: 0, records: BTreeMap::new() };
        Self { copy, object_type: PhantomData }
    }

    /// Fetches the changes since the last refresh, including every acknowledged write.
    ///
    /// # Errors
    /// Same as [`ClusterHandle::read_records`].
    pub async fn refresh(&mut self) -> Result<(), Error> {
        self.copy.refresh().await
    }

    /// Returns the revision of the copy, which is 0 before the first refresh.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.copy.revision
    }

    /// Returns the names of the objects in ascending order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.copy.records.keys().map(String::as_str)
    }

    /// Returns the objects and their tags in the order of their names. An item fails like [`Self::get`].
    pub fn objects(&self) -> impl Iterator<Item = Result<(T, ETag), Error>> {
        self.names().filter_map(|name| self.get(name).transpose())
    }

    /// Returns an object and its tag.
    ///
    /// # Errors
    /// `Corrupt` if the object cannot be parsed.
    pub fn get(&self, name: &str) -> Result<Option<(T, ETag)>, Error> {
        self.get_as(name)
    }

    /// Like [`Self::get`], for an object of another type in the same namespace.
    pub(crate) fn get_as<U: StoredObject>(&self, name: &str) -> Result<Option<(U, ETag)>, Error> {
        let Some(json) = self.copy.records.get(name) else { return Ok(None) };
        let object = serde_json::from_str(json)
            .map_err(|error| Error::new(ErrorKind::Corrupt, format!("corrupt object {name:?}: {error}")))?;
        Ok(Some((object, ETag::from_content(json.as_bytes()))))
    }

    /// Durably stores an object, or deletes it if `object` is `None`. Returns false and changes nothing if the
    /// stored object does not satisfy `precondition`. The copy has the change after the next refresh.
    ///
    /// # Errors
    /// Same as [`ClusterHandle::commit_records`].
    pub async fn write(
        &mut self,
        name: &str,
        object: Option<&T>,
        precondition: &Precondition,
    ) -> Result<bool, Error> {
        let value = object.map(serde_json::to_string).transpose().map_err(Error::internal)?;
        self.copy.write(pb::RecordChange { key: name.to_owned(), value }, precondition).await
    }
}

/// The part of [`ObjectCollection`] that does not depend on the type.
struct RecordCopy {
    cluster: ClusterHandle,
    collection: String,
    revision: u64,
    records: BTreeMap<String, String>,
}

impl RecordCopy {
    async fn refresh(&mut self) -> Result<(), Error> {
        let changes = self.cluster.read_records(&self.collection, self.revision, true).await?;
        if changes.is_complete {
            self.records.clear();
        }

        for pb::RecordChange { key, value } in changes.records {
            match value {
                Some(value) => self.records.insert(key, value),
                None => self.records.remove(&key),
            };
        }
        self.revision = changes.revision;
        Ok(())
    }

    async fn write(&mut self, change: pb::RecordChange, precondition: &Precondition) -> Result<bool, Error> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            self.refresh().await?;
            let current = self.records.get(&change.key).map(|json| ETag::from_content(json.as_bytes()));
            if !precondition.is_satisfied(current) {
                return Ok(false);
            }

            let changes = vec![change.clone()];
            let (is_committed, _) =
                self.cluster.commit_records(&self.collection, self.revision, rand::random(), changes).await?;
            if is_committed {
                return Ok(true);
            }
        }

        Err(Error::new(ErrorKind::Overloaded, "too many concurrent changes; retry later"))
    }
}
