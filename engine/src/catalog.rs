//! The resource catalog: which resource produced which signal, and when.
//!
//! Data nodes record the identity labels of their data exactly as the data spells them. This module fetches
//! those records and resolves them to services in three steps. It reads each label set on its own
//! (`identity`), joins it with the records of the same target, pod or name (`joins`), and fills in a missing
//! environment or namespace if only one is possible (`scopes`).
//!
//! Resolution is a pure function of the merged records, so its result does not depend on sharding, or on the
//! member of a federation that stores them. Entries keep their original labels, from which [`build_selectors`]
//! derives queries for any set of resources.

mod donors;
mod history;
mod identity;
mod joins;
mod records;
mod scopes;
mod search;
mod selectors;
#[cfg(test)]
mod tests;

pub(crate) use history::{OLD_CATALOG_WARNING, fetch_last_known_resources};
pub use identity::{CatalogEntry, ENVIRONMENT_LABELS, ResourceIdentity, resolve_attributes, resolve_labels};
pub use search::{add_label_aliases, find_resources};
pub use selectors::{build_selectors, format_selector, format_span_condition};
pub use tricord_fragment::catalog::CatalogQuery;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::resources::QueryResources;

/// Estimated size of an entry with its labels.
pub const ENTRY_BYTES: u64 = 1024;
/// Up to this many records are resolved on the async threads.
const MAX_INLINE_RECORDS: usize = 200;

/// Returns the catalog entries of a time range, sorted by signal and labels. The result holds a permit.
///
/// # Errors
/// Fails if the lookup exceeds a limit or times out, or if a shard is missing and partial results are not
/// allowed.
#[tricord_runtime::boxed_future]
pub async fn list_resources(
    engine: &Engine,
    context: &QueryContext,
    query: CatalogQuery,
) -> Result<LookupResult<Vec<CatalogEntry>>, Error> {
    let permit = engine.admit(context).await?;
    let mut result = fetch_resources(engine, context, query).await?;
    result.resources.join(permit);
    Ok(result)
}

/// Like [`list_resources`], for a query that already holds a permit.
pub(crate) async fn fetch_resources(
    engine: &Engine,
    context: &QueryContext,
    query: CatalogQuery,
) -> Result<LookupResult<Vec<CatalogEntry>>, Error> {
    let LookupResult { value: records, missing, mut resources } =
        records::fetch_records(engine, context, query).await?;
    let mut memory = QueryResources::default();
    memory.resize(records.len() as u64 * ENTRY_BYTES, engine.memory())?;
    resources.join(memory);
    let is_large = records.len() > MAX_INLINE_RECORDS;
    let value = tricord_runtime::blocking_when(is_large, move || joins::resolve_records(&records)).await;
    Ok(LookupResult { value, missing, resources })
}
