//! The secret key for every stored hash that depends on what a rule removed.
//!
//! To tell a retry from a record that differs only in a masked value, a shard needs a hash of the original. Without a
//! key, anyone with the WAL or a backup could test guesses against that hash. All ingesters need the same key. They
//! derive it from the rule file's `hash_key`, or else share a random one through the configuration store.

use std::sync::Once;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use siphasher::sip128::SipHasher13;
use tokio::sync::watch;
use tricord_metadata_client::namespaces::{Namespace, SPREAD_STREAMS};
use tricord_metadata_client::{ClusterHandle, ObjectCollection, Precondition, StoredObject};
use tricord_model::Tenant;
use tricord_wire::Error;

use super::LogRules;

/// The name of the key in the configuration store.
const OBJECT_NAME: &str = "retry-key";
/// The longest time for which the first requests wait for the stored key.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A SipHash key. The default value is not secret, and serves requests without rules and dry runs.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct RetryKey([u8; 16]);

impl std::fmt::Debug for RetryKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RetryKey").finish_non_exhaustive()
    }
}

impl StoredObject for RetryKey {
    // Ingesters may write to this namespace, and backups omit it. 0.3.0 would reject a new one.
    const NAMESPACE: &'static Namespace = &SPREAD_STREAMS;
}

impl RetryKey {
    /// Derives a key from a `hash_key`. This is not an HMAC, because a mask reveals the HMAC of any text.
    pub(crate) fn from_hash_key(hash_key: &[u8]) -> Self {
        let digest = Sha256::new().chain_update(OBJECT_NAME).chain_update(hash_key).finalize();
        Self(std::array::from_fn(|index| digest[index]))
    }

    /// Turns an unkeyed hash into one that is safe to store.
    pub(crate) fn conceal(self, hash: u128) -> u128 {
        u128::from(SipHasher13::new_with_key(&self.0).hash(&hash.to_le_bytes()))
    }
}

/// Provides the key for the requests of an ingester.
#[derive(Debug)]
pub struct RetryKeyProvider {
    /// The key that this ingester proposes, and uses while it cannot load the cluster's key.
    local: RetryKey,
    /// `None` until the cluster's key is loaded or a request has stopped waiting for it.
    current: watch::Sender<Option<RetryKey>>,
    load_started: Once,
}

impl Default for RetryKeyProvider {
    fn default() -> Self {
        Self { local: RetryKey(rand::random()), current: watch::Sender::new(None), load_started: Once::new() }
    }
}

impl RetryKeyProvider {
    /// Starts to load the cluster's key in the background, if `rules` need it. Call it before they take effect.
    pub fn prepare(&self, rules: &LogRules, cluster: &ClusterHandle) {
        if rules.retry_key.is_some() || rules.steps.is_empty() {
            return;
        }
        self.load_started.call_once(|| {
            tokio::spawn(load(cluster.clone(), self.local, self.current.clone()));
        });
    }

    /// Returns the key for a tenant's request. If the metadata group is down when the ingester starts, this is the
    /// local key: a retry may then be stored twice, but writes continue and nothing is lost or revealed.
    pub async fn for_request(&self, rules: Option<&LogRules>, tenant: &Tenant) -> RetryKey {
        let Some(rules) = rules.filter(|rules| rules.applies_to(tenant)) else { return RetryKey::default() };
        if let Some(key) = rules.retry_key.or_else(|| *self.current.borrow()) {
            return key;
        }

        let mut receiver = self.current.subscribe();
        drop(tokio::time::timeout(LOAD_TIMEOUT, receiver.wait_for(Option::is_some)).await);

        let mut key = self.local;
        self.current.send_modify(|current| key = *current.get_or_insert(key));
        key
    }
}

/// Publishes the cluster's key in `current` as soon as the metadata group responds.
async fn load(cluster: ClusterHandle, proposal: RetryKey, current: watch::Sender<Option<RetryKey>>) {
    drop(cluster.subscribe().wait_for(|map| map.version > 0).await);

    let key = loop {
        match get_or_create(&cluster, proposal).await {
            Ok(key) => break key,
            Err(error) => tracing::debug!(%error, "cannot load the retry key of log rules; will retry"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    current.send_replace(Some(key));
}

/// Returns the cluster's key, which is `proposal` if this ingester is the first to need one.
async fn get_or_create(cluster: &ClusterHandle, proposal: RetryKey) -> Result<RetryKey, Error> {
    let mut objects = ObjectCollection::<RetryKey>::new(cluster.clone(), &Tenant::default());
    objects.write(OBJECT_NAME, Some(&proposal), &Precondition::Absent).await?;
    objects.refresh().await?;

    let (key, _) = objects.get(OBJECT_NAME)?.ok_or_else(|| Error::internal("the retry key is missing"))?;
    Ok(key)
}
