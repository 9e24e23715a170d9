//! Reads and writes the tenant's JSON documents.

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tricord_engine::edit_lock::{self, Precondition};
use tricord_engine::{Error, deletion_log, documents};
use tricord_model::DeletionTarget;

use super::CorrelationSession;

impl CorrelationSession<'_> {
    /// Returns the names and contents of the documents of a kind, sorted by name. A document that this version cannot
    /// parse is skipped with a warning. A snapshot has no documents.
    pub async fn list_documents<T: DeserializeOwned>(&self, kind: &str) -> Result<Vec<(String, T)>, Error> {
        let mut parsed = Vec::new();
        if self.context.single_tenant()?.archive_owner().is_some() {
            return Ok(parsed);
        }

        for document in documents::list(self.engine, &self.context, kind).await? {
            self.reserve(document.body.len() as u64)?;
            match serde_json::from_slice(&document.body) {
                Ok(content) => parsed.push((document.name.clone(), content)),
                Err(error) => self.warn(format!("skipped {:?} of the stored {kind}: {error}", document.name)),
            }
        }
        Ok(parsed)
    }

    /// Creates or replaces a document. It is durable on return.
    pub async fn put_document(&self, kind: &str, name: &str, content: &impl Serialize) -> Result<(), Error> {
        let body = serde_json::to_vec(content).map_err(|error| Error::Internal(error.to_string()))?;
        documents::put(self.engine, &self.context, kind, name, body.into()).await
    }

    /// Deletes a document of the session's tenant.
    pub async fn remove_document(&self, kind: &str, name: &str) -> Result<(), Error> {
        documents::remove(self.engine, &self.context, kind, name).await.map(drop)
    }

    /// Records a client's deletion, so that the restore of an earlier backup repeats it.
    pub async fn record_deletion(&self, target: &DeletionTarget) -> Result<(), Error> {
        deletion_log::record(self.engine, self.context.single_tenant()?, target).await
    }

    /// Deletes the earlier versions of the documents of a kind.
    pub async fn remove_superseded_documents(&self, kind: &str) -> Result<(), Error> {
        documents::remove_superseded(self.engine, &self.context, kind).await
    }

    /// Runs `edit` while no other request changes the tenant's documents of a kind. `edit` must check `precondition`.
    pub async fn edit_documents(
        &self,
        kind: &'static str,
        precondition: &Precondition,
        edit: BoxFuture<'_, Result<(), Error>>,
    ) -> Result<(), Error> {
        if self.context.single_tenant()?.archive_owner().is_some() {
            return Err(Error::BadData(format!("cannot change {kind} in a snapshot")));
        }
        edit_lock::run(self.engine, &self.context, kind, precondition, edit).await
    }
}
