//! Stores the notification state in the metadata group.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tricord_metadata_client::namespaces::NOTIFICATIONS;
use tricord_metadata_client::{ClusterHandle, ErrorKind, RecordChanges};
use tricord_model::Tenant;
use tricord_notifications::{CommitOutcome, Error, RecordChange, RecordUpdate, StateStore};
use tricord_ruler::ClusterGroupStore;

/// The records of the metadata group, and the ruler's leases.
pub(super) struct ClusterStateStore {
    pub(super) cluster: ClusterHandle,
    pub(super) groups: Arc<ClusterGroupStore>,
    /// Before this is set, a tenant's files are all that is known. A holder would drop the stored receivers' notifications.
    pub(super) are_receivers_loaded: Arc<AtomicBool>,
}

#[async_trait::async_trait]
impl StateStore for ClusterStateStore {
    async fn read(
        &self,
        tenant: &Tenant,
        revision: u64,
        is_linearizable: bool,
    ) -> Result<RecordUpdate, Error> {
        let collection = NOTIFICATIONS.collection(tenant);
        self.cluster
            .read_records(&collection, revision, is_linearizable)
            .await
            .map(to_update)
            .map_err(to_error)
    }

    async fn commit(
        &self,
        tenant: &Tenant,
        base_revision: u64,
        changes: Vec<RecordChange>,
    ) -> Result<CommitOutcome, Error> {
        let changes = changes.iter().map(|(key, value)| tricord_metadata_client::RecordChange {
            key: key.to_string(),
            value: value.as_deref().map(str::to_owned),
        });
        let (changes, commit_id): (Vec<_>, u64) = (changes.collect(), rand::random());
        let collection = NOTIFICATIONS.collection(tenant);
        let (is_committed, changes) = self
            .cluster
            .commit_records(&collection, base_revision, commit_id, changes)
            .await
            .map_err(to_error)?;
        Ok(CommitOutcome { is_committed, update: to_update(changes) })
    }

    fn has_lease(&self, tenant: &Tenant) -> bool {
        self.are_receivers_loaded.load(Ordering::Acquire) && self.groups.has_notification_lease(tenant)
    }
}

fn to_update(changes: RecordChanges) -> RecordUpdate {
    let RecordChanges { revision, is_complete, records } = changes;
    let changes = records.into_iter().map(|record| (Arc::from(record.key), record.value.map(Arc::from)));
    RecordUpdate { revision, is_complete, changes: changes.collect() }
}

fn to_error(error: tricord_metadata_client::Error) -> Error {
    match error.kind {
        ErrorKind::Limit => Error::Limit(error.message),
        _ => Error::Unavailable(format!("the notification state is unavailable: {error}")),
    }
}
