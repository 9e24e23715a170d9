//! Cache of the catalog lookups of one verdict, which analyzes the deployed service and each suspected
//! dependency in the same windows.
//!
//! Only lookups of equal periods are shared. Joins and the times of entries depend on the period, so the entries
//! of a longer period cannot replace those of a shorter one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tricord_engine::Error;

use super::BASELINE_MS;
use crate::definitions::EntityDefinitions;
use crate::period::Period;
use crate::reader::EntityDirectory;
use crate::session::CorrelationSession;

/// Catalog entries by the start and end of a window. The session keeps their memory reserved.
pub(super) struct CatalogCache {
    directories: Mutex<BTreeMap<(i64, i64), Arc<EntityDirectory>>>,
    pub(super) definitions: Arc<EntityDefinitions>,
}

impl CatalogCache {
    pub(super) fn new(definitions: Arc<EntityDefinitions>) -> Self {
        Self { directories: Mutex::default(), definitions }
    }

    /// Returns the baseline of a window, and the catalog entries of both.
    pub(super) async fn load(
        &self,
        session: &CorrelationSession<'_>,
        window: Period,
    ) -> Result<(Period, Arc<EntityDirectory>), Error> {
        let baseline = Period::new("baseline", window.start_ms - BASELINE_MS, window.start_ms)?;
        let key = (window.start_ms, window.end_ms);
        let cached = self.directories.lock().get(&key).cloned();
        if let Some(entries) = cached {
            return Ok((baseline, entries));
        }
        let entries = session.list_resources(Period { end_ms: window.end_ms, ..baseline }).await?;
        let entries = Arc::new(EntityDirectory::new(entries));
        self.directories.lock().insert(key, Arc::clone(&entries));
        Ok((baseline, entries))
    }
}
