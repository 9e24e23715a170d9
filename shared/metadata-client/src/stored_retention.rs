//! The default retention period in the configuration store.

use serde::{Deserialize, Serialize};
use tricord_model::{HumanDuration, Tenant};
use tricord_wire::Error;

use crate::cluster::ClusterHandle;
use crate::namespaces::{Namespace, RETENTION};
use crate::object_collection::{ObjectCollection, StoredObject};
use crate::precondition::Precondition;

/// The `retention` setting of the last proxy that was started with one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRetention {
    /// The retention period. 0 keeps data forever.
    pub period: HumanDuration,
}

impl StoredObject for StoredRetention {
    const NAMESPACE: &'static Namespace = &RETENTION;
}

impl StoredRetention {
    /// The key of the object in the default tenant's collection.
    pub const KEY: &'static str = "period";

    /// Returns the period in milliseconds, or `i64::MAX` if data is kept forever.
    #[must_use]
    pub fn age_ms(self) -> i64 {
        if self.period.is_zero() { i64::MAX } else { self.period.as_millis().cast_signed() }
    }

    /// Reads the stored period.
    ///
    /// # Errors
    /// Same as [`ObjectCollection::refresh`] and [`ObjectCollection::get`].
    pub async fn read(cluster: &ClusterHandle) -> Result<Option<Self>, Error> {
        let mut objects = ObjectCollection::<Self>::new(cluster.clone(), &Tenant::default());
        objects.refresh().await?;
        Ok(objects.get(Self::KEY)?.map(|(stored, _)| stored))
    }

    /// Replaces the stored period.
    ///
    /// # Errors
    /// Same as [`ObjectCollection::write`].
    pub async fn write(self, cluster: &ClusterHandle) -> Result<(), Error> {
        let mut objects = ObjectCollection::<Self>::new(cluster.clone(), &Tenant::default());
        objects.write(Self::KEY, Some(&self), &Precondition::Unconditional).await.map(drop)
    }
}
