//! The cluster's cutoff for retention by size, in the configuration store. Data nodes advance it, primaries copy it
//! to their expiry entries, and proxies hide the data before it.

use tricord_model::{SizeCutoff, Tenant};
use tricord_wire::{Error, ErrorKind};

use crate::cluster::ClusterHandle;
use crate::namespaces::{Namespace, RETENTION};
use crate::object_collection::{ObjectCollection, StoredObject};
use crate::precondition::Precondition;
use crate::stored_retention::StoredRetention;

/// The key of the object in the default tenant's collection.
const KEY: &str = "size";

impl StoredObject for SizeCutoff {
    const NAMESPACE: &'static Namespace = &RETENTION;
}

impl ObjectCollection<StoredRetention> {
    /// Returns the cutoff, which is in the same collection as the retention period.
    ///
    /// # Errors
    /// Same as [`ObjectCollection::get`].
    pub fn size_cutoff(&self) -> Result<Option<SizeCutoff>, Error> {
        Ok(self.get_as::<SizeCutoff>(KEY)?.map(|(cutoff, _)| cutoff))
    }
}

/// Replaces the stored cutoff with the result of `update`, and returns that result. Writes nothing if the two are
/// equal.
///
/// # Errors
/// `Conflict` if another process changes the cutoff concurrently; otherwise the same as
/// [`ObjectCollection::write`].
pub async fn update_size_cutoff(
    cluster: &ClusterHandle,
    update: impl FnOnce(Option<SizeCutoff>) -> Option<SizeCutoff>,
) -> Result<Option<SizeCutoff>, Error> {
    let mut objects = ObjectCollection::<SizeCutoff>::new(cluster.clone(), &Tenant::default());
    objects.refresh().await?;
    let (stored, tag) = objects.get(KEY)?.unzip();

    let updated = update(stored);
    let precondition = tag.map_or(Precondition::Absent, |tag| Precondition::Matches(vec![tag]));
    if updated != stored && !objects.write(KEY, updated.as_ref(), &precondition).await? {
        return Err(Error::new(ErrorKind::Conflict, "another data node has changed the size cutoff"));
    }
    Ok(updated)
}

/// Reads the stored cutoff.
///
/// # Errors
/// Same as [`ObjectCollection::refresh`] and [`ObjectCollection::get`].
pub async fn read_size_cutoff(cluster: &ClusterHandle) -> Result<Option<SizeCutoff>, Error> {
    update_size_cutoff(cluster, std::convert::identity).await
}
