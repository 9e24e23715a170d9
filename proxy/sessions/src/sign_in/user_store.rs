//! Keeps the invited users in the configuration store, and a copy of them in the authenticator.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tricord_api::types::access::UserGrant;
use tricord_auth::{Authenticator, StoredUser};
use tricord_metadata_client::namespaces::{Namespace, USERS};
use tricord_metadata_client::{ClusterHandle, ETag, ObjectCollection, Precondition, StoredObject};
use tricord_model::Tenant;
use tricord_wire::{Error, ErrorKind};

use super::session_store::with_timeout;

/// A user. Its JSON form is a storage format.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct UserRecord {
    pub(super) grant: UserGrant,
    /// `None` until the user has accepted the latest invitation.
    pub(super) password_hash: Option<String>,
    pub(super) invitation: Option<InvitationRecord>,
}

/// An unused invitation.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct InvitationRecord {
    pub(super) sha256: String,
    pub(super) expires_s: i64,
}

impl StoredObject for UserRecord {
    const NAMESPACE: &'static Namespace = &USERS;
}

/// The users and their tags by name.
pub(super) type UserRecords = BTreeMap<String, (UserRecord, ETag)>;

pub(super) struct UserStore {
    authenticator: Authenticator,
    records: Mutex<ObjectCollection<UserRecord>>,
    /// The revision of the authenticator's users. It changes only while `records` is locked.
    applied_revision: AtomicU64,
}

/// The user of a corrupt record is omitted, and cannot sign in.
fn parse_users(records: &ObjectCollection<UserRecord>) -> UserRecords {
    let parse = |name: &str| Some((name.to_owned(), records.get(name).ok()??));
    records.names().filter_map(parse).collect()
}

impl UserStore {
    pub(super) fn new(cluster: &ClusterHandle, authenticator: &Authenticator) -> Self {
        let records = Mutex::new(ObjectCollection::new(cluster.clone(), &Tenant::default()));
        Self { authenticator: authenticator.clone(), records, applied_revision: AtomicU64::default() }
    }

    /// Passes the current users to the authenticator, if they have changed.
    pub(super) async fn refresh(&self) -> Result<(), Error> {
        with_timeout(async { self.refresh_locked(&mut *self.records.lock().await).await }).await
    }

    async fn refresh_locked(&self, records: &mut ObjectCollection<UserRecord>) -> Result<(), Error> {
        records.refresh().await?;

        let revision = records.revision();
        if self.applied_revision.swap(revision, Ordering::Relaxed) != revision {
            let users = parse_users(records).into_iter();
            let active = users.filter_map(|(name, (record, _))| Some((name, record.to_stored_user()?)));
            self.authenticator.set_stored_users(active.collect());
        }
        Ok(())
    }

    /// Returns the current users.
    pub(super) async fn load(&self) -> Result<UserRecords, Error> {
        with_timeout(async {
            let mut records = self.records.lock().await;
            self.refresh_locked(&mut records).await?;
            Ok(parse_users(&records))
        })
        .await
    }

    /// Durably stores or deletes a user. `current` is the tag that [`Self::load`] has returned for it.
    pub(super) async fn write(
        &self,
        name: &str,
        record: Option<&UserRecord>,
        current: Option<ETag>,
    ) -> Result<(), Error> {
        let precondition = current.map_or(Precondition::Absent, |etag| Precondition::Matches(vec![etag]));
        let write = async { self.records.lock().await.write(name, record, &precondition).await };
        if !with_timeout(write).await? {
            return Err(Error::new(ErrorKind::Conflict, "another request has changed the user; retry"));
        }

        self.refresh().await
    }
}

impl UserRecord {
    fn to_stored_user(&self) -> Option<StoredUser> {
        let password_hash = self.password_hash.clone()?;
        Some(StoredUser {
            password_hash,
            tenants: self.grant.tenants.clone(),
            rights: self.grant.role.rights(),
        })
    }
}
