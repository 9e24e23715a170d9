//! Catalog lookups of a correlation session.

use tricord_engine::Error;
use tricord_engine::catalog::{self, CatalogEntry, CatalogQuery, ENTRY_BYTES};

use super::CorrelationSession;
use crate::period::Period;

impl CorrelationSession<'_> {
    /// Returns the catalog entries of `period`. Their memory stays reserved until the session ends.
    pub async fn list_resources(&self, period: Period) -> Result<Vec<CatalogEntry>, Error> {
        let query = CatalogQuery { start_ms: period.start_ms, end_ms: period.end_ms };
        let result = catalog::list_resources(self.engine, &self.next_context(), query).await?;
        self.record_missing(result.missing);
        drop(result.resources);
        self.reserve(result.value.len() as u64 * ENTRY_BYTES)?;
        Ok(result.value)
    }

    /// Returns whether the tenant has DeepFlow captures in `period`.
    pub(crate) async fn has_captures(&self, period: Period) -> Result<bool, Error> {
        let result = self.list_resources(period).await;
        let entries = self.skip_over_limit("the check for captures", result)?.unwrap_or_default();
        Ok(entries.iter().any(CatalogEntry::is_capture))
    }
}
