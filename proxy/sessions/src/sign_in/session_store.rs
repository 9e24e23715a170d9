//! Keeps the sessions of the web UI in the configuration store, and a copy of them in the authenticator.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tricord_auth::{Authenticator, Session, SessionSource, SessionTable, generate_secret, hash_secret};
use tricord_metadata_client::namespaces::{Namespace, SESSIONS};
use tricord_metadata_client::{ClusterHandle, ObjectCollection, Precondition, StoredObject};
use tricord_model::Tenant;
use tricord_wire::{Error, ErrorKind};

use super::user_store::UserStore;

/// Timeout for an operation, including the wait for the operations before it.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(3);
/// A further sign-in with the same credential ends its oldest session.
const MAX_SESSIONS_PER_CREDENTIAL: usize = 100;
/// Each sign-in deletes up to this number of ended sessions.
const MAX_DELETES_PER_SIGN_IN: usize = 4;

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct SessionRecord(Session);

impl StoredObject for SessionRecord {
    const NAMESPACE: &'static Namespace = &SESSIONS;
}

/// The sessions of all users, by the hashes of their secrets.
pub struct SessionStore {
    pub(super) cluster: ClusterHandle,
    authenticator: Authenticator,
    /// A session depends on its user, so both are refreshed together.
    pub(super) users: UserStore,
    records: Mutex<ObjectCollection<SessionRecord>>,
}

impl SessionSource for SessionStore {
    /// Browsers share cookies between the ports of a host, so each cluster has its own name.
    fn cookie_name(&self) -> Option<String> {
        let map = self.cluster.map();
        (!map.cluster_id.is_empty()).then(|| format!("tricord_session_{:.8}", hash_secret(&map.cluster_id)))
    }

    fn refresh(self: Arc<Self>) -> BoxFuture<'static, bool> {
        Box::pin(async move { with_timeout(self.fetch_changes()).await.is_ok() })
    }
}

impl SessionStore {
    /// Creates a store and registers it as the authenticator's source of sessions. The caller must run [`Self::watch`].
    pub fn new(cluster: &ClusterHandle, authenticator: &Authenticator) -> Arc<Self> {
        let store = Arc::new(Self {
            cluster: cluster.clone(),
            authenticator: authenticator.clone(),
            users: UserStore::new(cluster, authenticator),
            records: Mutex::new(ObjectCollection::new(cluster.clone(), &Tenant::default())),
        });

        authenticator.set_session_source(store.clone());
        store
    }

    /// Durably stores a session, and returns its secret.
    pub(super) async fn create(&self, session: Session) -> Result<String, Error> {
        let secret = generate_secret();

        with_timeout(async {
            let mut records = self.records.lock().await;
            self.refresh_locked(&mut records).await?;
            for hash in ended_sessions(&parse_sessions(&records), &session) {
                records.write(&hash, None, &Precondition::Unconditional).await?;
            }

            records
                .write(&hash_secret(&secret), Some(&SessionRecord(session)), &Precondition::Unconditional)
                .await?;
            self.refresh_locked(&mut records).await
        })
        .await?;
        Ok(secret)
    }

    /// Ends a session. Other processes reject it within about a second.
    pub(super) async fn delete(&self, secret: &str) -> Result<(), Error> {
        // Anyone can send this request, so an unknown secret must not cause a write.
        if self.authenticator.find_session(secret).await.is_none() {
            return Ok(());
        }

        self.delete_record(&hash_secret(secret)).await
    }

    /// Ends the sessions that match, and returns their number.
    pub(super) async fn delete_matching(&self, is_match: impl Fn(&Session) -> bool) -> Result<usize, Error> {
        with_timeout(self.fetch_changes()).await?;
        let mut sessions = parse_sessions(&*self.records.lock().await);
        sessions.retain(|_, session| session.remaining_s() > 0 && is_match(session));

        for hash in sessions.keys() {
            self.delete_record(hash).await?;
        }
        Ok(sessions.len())
    }

    async fn delete_record(&self, hash: &str) -> Result<(), Error> {
        with_timeout(async {
            let mut records = self.records.lock().await;
            records.write(hash, None, &Precondition::Unconditional).await?;
            self.refresh_locked(&mut records).await
        })
        .await
    }

    /// Refreshes the sessions and users after each change to the store. The last copy stays valid while the metadata group is
    /// unavailable.
    pub async fn watch(&self) {
        self.cluster.watch_store(|| self.fetch_changes()).await;
    }

    async fn fetch_changes(&self) -> Result<(), Error> {
        self.users.refresh().await?;
        self.refresh_locked(&mut *self.records.lock().await).await
    }

    async fn refresh_locked(&self, records: &mut ObjectCollection<SessionRecord>) -> Result<(), Error> {
        records.refresh().await?;
        self.authenticator.set_sessions(records.revision(), || parse_sessions(records));
        Ok(())
    }
}

/// Returns the sessions in the store. The user of a corrupt record has to sign in again.
fn parse_sessions(records: &ObjectCollection<SessionRecord>) -> SessionTable {
    let parse = |hash: &str| records.get(hash).ok()?.map(|(record, _)| (hash.to_owned(), record.0));
    records.names().filter_map(parse).collect()
}

/// Returns the hashes of the sessions to delete before `new` is added.
fn ended_sessions(sessions: &SessionTable, new: &Session) -> Vec<String> {
    let mut siblings: Vec<_> =
        sessions.iter().filter(|(_, session)| session.credential == new.credential).collect();
    siblings.sort_by_key(|(_, session)| Reverse(session.expires_s));

    let evicted = siblings.into_iter().skip(MAX_SESSIONS_PER_CREDENTIAL - 1);
    let expired = sessions.iter().filter(|(_, session)| session.remaining_s() == 0);
    evicted.chain(expired).take(MAX_DELETES_PER_SIGN_IN).map(|(hash, _)| hash.clone()).collect()
}

pub(super) async fn with_timeout<T>(operation: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let timed_out = |_| Error::new(ErrorKind::Unavailable, "timeout waiting for the metadata group");
    timeout(OPERATION_TIMEOUT, Box::pin(operation)).await.map_err(timed_out)?
}

#[cfg(test)]
mod tests {
    use tricord_auth::SessionCredential;

    use super::*;

    fn session(token: &str, expires_s: i64) -> Session {
        Session { credential: SessionCredential::Token { sha256: token.to_owned() }, expires_s }
    }

    #[test]
    fn sign_in_ends_expired_sessions_and_only_the_oldest_of_its_own() {
        let future_s = i64::from(u32::MAX);
        let mut sessions: SessionTable =
            (0..100).map(|n| (n.to_string(), session("a", future_s + n))).collect();
        sessions.insert("expired".to_owned(), session("b", 1));
        sessions.insert("valid".to_owned(), session("b", future_s - 1));

        assert_eq!(ended_sessions(&sessions, &session("a", future_s)), ["0", "expired"]);
        assert_eq!(ended_sessions(&sessions, &session("b", future_s)), ["expired"]);
    }
}
