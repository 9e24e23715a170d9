//! Reads and writes the tenant's tag tables.

use std::sync::Arc;

use futures::future::BoxFuture;
use tricord_engine::Error;
use tricord_engine::catalog::{self, CatalogEntry, CatalogQuery};
use tricord_engine::edit_lock::{self, Precondition};
use tricord_engine::lookup::LookupResult;
use tricord_engine::tags::table::{self, TagTable};

use super::CorrelationSession;

impl CorrelationSession<'_> {
    /// Returns all tag tables, sorted by name.
    pub(crate) async fn load_tag_tables(&self) -> Result<Vec<Arc<TagTable>>, Error> {
        table::load_tables(self.engine, &self.context).await
    }

    /// Runs `edit` while no other request changes the tenant's tables, if the table `name` satisfies
    /// `precondition`.
    pub(crate) async fn edit_tag_tables(
        &self,
        name: &str,
        precondition: &Precondition,
        edit: BoxFuture<'_, Result<(), Error>>,
    ) -> Result<(), Error> {
        let checked_edit = async {
            if *precondition != Precondition::Unconditional {
                let current = self.load_tag_tables().await?.into_iter().find(|table| table.name == name);
                let etag = tricord_runtime::blocking(move || current.map(|table| table.etag())).await;
                edit_lock::check_precondition(precondition, etag)?;
            }
            edit.await
        };
        edit_lock::run(self.engine, &self.context, table::DOCUMENT_KIND, precondition, Box::pin(checked_edit))
            .await
    }

    pub(crate) async fn store_tag_table(&self, tag_table: &TagTable) -> Result<(), Error> {
        table::store_table(self.engine, &self.context, tag_table).await
    }

    /// Returns the local catalog entries of the last `duration_ms`. Fails without waiting if a shard is missing.
    pub(crate) async fn list_recent_resources(
        &self,
        duration_ms: i64,
    ) -> Result<LookupResult<Vec<CatalogEntry>>, Error> {
        let context =
            self.context.clone().without_federation().without_shard_wait().with_partial_results(false);
        let end_ms = tricord_runtime::now_ms();
        let query = CatalogQuery { start_ms: end_ms - duration_ms, end_ms };
        catalog::list_resources(self.engine, &context, query).await
    }

    /// Deletes a tag table, and returns whether it existed.
    pub(crate) async fn remove_tag_table(&self, name: &str) -> Result<bool, Error> {
        table::remove_table(self.engine, &self.context, name).await
    }
}
