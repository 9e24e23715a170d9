//! Reads the records of the resource catalog from the data nodes.

use tricord_fragment::FragmentBody;
use tricord_fragment::catalog::{CatalogQuery, CatalogRecord};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::merge::catalog::merge_records;
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// Returns one record for each signal and set of identity labels, sorted. The records of several tenants are
/// merged. Takes no admission permit.
///
/// # Errors
/// Fails if the lookup exceeds a limit or times out, or if a shard is missing and partial results are not
/// allowed.
pub(crate) async fn fetch_records(
    engine: &Engine,
    context: &QueryContext,
    query: CatalogQuery,
) -> Result<LookupResult<Vec<CatalogRecord>>, Error> {
    let body = FragmentBody::Catalog(query);
    let scattered = fetch(engine, context, ShardSelection::All, ReplicaSelection::Few, body).await?;
    let missing = context.check_missing(scattered.missing)?;
    let is_heavy = scattered.calls.iter().map(|call| call.bytes).sum::<u64>() > MAX_INLINE_MERGE_BYTES;
    let partials = scattered.partials;
    let value = tricord_runtime::blocking_when(is_heavy, move || merge_records(partials, query)).await?;
    Ok(LookupResult { value, missing, resources: scattered.resources })
}
