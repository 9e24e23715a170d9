//! The parts that receivers and scrape jobs have in common.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tricord_api::ApiError;
use tricord_metadata_client::namespaces::Namespace;
use tricord_metadata_client::{ClusterHandle, ETag, Error, ErrorKind, ObjectCollection, StoredObject};
use tricord_model::Tenant;
use tricord_runtime::blocking;

use crate::entry::{DecryptedEntry, EntryKey, StoredEntry};
use crate::kind::EntryKind;
use crate::secret_key::SecretKeyFile;

/// The receivers or the scrape jobs.
pub(crate) trait SetupSection: Send + Sync + Sized + 'static {
    const NAMESPACE: &'static Namespace;
    const KINDS: &'static [EntryKind];

    fn store(&self) -> &EntryStore;

    /// Returns the tenant that the entries of a request apply to.
    fn tenant(&self, headers: &HeaderMap) -> Result<Tenant, ApiError>;

    /// Returns the configuration file that has `entries`.
    fn render(entries: &[DecryptedEntry]) -> Value;

    /// Checks an entry with the parser of the configuration file.
    fn validate(entry: DecryptedEntry) -> Result<(), String>;

    /// Applies every acknowledged change of a tenant to this process.
    fn apply_change(&self, tenant: &Tenant) -> impl Future<Output = Result<(), Error>> + Send;

    fn find_kind(name: &str) -> Option<&'static EntryKind> {
        Self::KINDS.iter().find(|kind| kind.name == name)
    }
}

/// An entry in the namespace of a section.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub(crate) struct SectionRecord<S>(pub(crate) StoredEntry, #[serde(skip)] pub(crate) PhantomData<S>);

impl<S: SetupSection> StoredObject for SectionRecord<S> {
    const NAMESPACE: &'static Namespace = S::NAMESPACE;
}

/// An entry as it was read.
pub(crate) struct LoadedEntry {
    pub(crate) stored: StoredEntry,
    pub(crate) etag: ETag,
    pub(crate) decrypted: DecryptedEntry,
}

/// Access to the entries and their key.
pub(crate) struct EntryStore {
    pub(crate) cluster: ClusterHandle,
    pub(crate) key_file: Arc<SecretKeyFile>,
}

impl EntryStore {
    pub(crate) fn open<S: SetupSection>(&self, tenant: &Tenant) -> ObjectCollection<SectionRecord<S>> {
        ObjectCollection::new(self.cluster.clone(), tenant)
    }

    /// Reads the current entries, in the order of their names.
    pub(crate) async fn load<S: SetupSection>(&self, tenant: &Tenant) -> Result<Vec<LoadedEntry>, Error> {
        let mut records = self.open::<S>(tenant);
        records.refresh().await?;
        self.decrypt(tenant, &records).await
    }

    /// Decrypts the entries of a copy, and records in the cluster status whether that fails for any of them.
    pub(crate) async fn decrypt<S: SetupSection>(
        &self,
        tenant: &Tenant,
        records: &ObjectCollection<SectionRecord<S>>,
    ) -> Result<Vec<LoadedEntry>, Error> {
        let collection = S::NAMESPACE.collection(tenant);
        let key_file = Arc::clone(&self.key_file);
        let keys = blocking(move || key_file.read()).await;

        let mut entries = Vec::new();
        for (name, record) in records.names().zip(records.objects()) {
            let (SectionRecord(stored, _), etag) = record?;
            let kind = S::find_kind(&stored.kind).unwrap_or(&S::KINDS[0]);
            let decrypted = stored.decrypt(EntryKey { collection: &collection, name }, kind, &keys);
            entries.push(LoadedEntry { stored, etag, decrypted });
        }

        self.key_file.record_outcome(collection, entries.iter().any(|entry| entry.decrypted.error.is_some()));
        Ok(entries)
    }
}

/// Fails if an entry is not decrypted, so that a watcher retries until the key is restored.
pub(crate) fn require_decrypted(entries: &[DecryptedEntry]) -> Result<(), Error> {
    let error = entries.iter().find_map(|entry| entry.error.clone());
    error.map_or(Ok(()), |message| Err(Error::new(ErrorKind::Unavailable, message)))
}

pub(crate) fn to_yaml(config: &Value) -> String {
    tricord_yaml::to_string(config).unwrap_or_default()
}
