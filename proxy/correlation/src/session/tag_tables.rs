//! Reads and writes the tenant's tag tables.

use std::sync::Arc;

use tricord_proxy_engine::Error;
use tricord_proxy_engine::tags::table::{self, TagTable};

use super::CorrelationSession;

impl CorrelationSession<'_> {
    /// Returns all tag tables, sorted by name.
    pub(crate) async fn load_tag_tables(&self) -> Result<Vec<Arc<TagTable>>, Error> {
        table::load_tables(self.engine, &self.context).await
    }

    pub(crate) async fn store_tag_table(&self, tag_table: &TagTable) -> Result<(), Error> {
        table::store_table(self.engine, &self.context, tag_table).await
    }

    /// Deletes a tag table, and returns whether it existed.
    pub(crate) async fn remove_tag_table(&self, name: &str) -> Result<bool, Error> {
        table::remove_table(self.engine, &self.context, name).await
    }
}
