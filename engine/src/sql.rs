//! The engine's part of a SQL query: admission, and running the fragments of its table scans.

use tricord_fragment::FragmentBody;
use tricord_fragment::sql::{ScanColumn, SqlFragment, StoredTable, TableColumn, TableScan};
use tricord_model::TraceId;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::{Error, timed_out};
use crate::resources::QueryResources;
use crate::scatter::{ReplicaSelection, ScatterResult, ShardSelection};
use crate::tenant_fanout::fetch;

/// Waits for the permit of a SQL query. The returned context runs any number of other queries under that
/// permit, because queries that each hold one permit and wait for a second would deadlock.
///
/// # Errors
/// Fails if the context has several tenants, the admission queue is full or the deadline passes.
#[tricord_runtime::boxed_future]
pub async fn admit(
    engine: &Engine,
    mut context: QueryContext,
) -> Result<(QueryContext, QueryResources), Error> {
    context.single_tenant()?;
    let permit = engine.admit(&context).await?;
    context.is_admitted = true;
    Ok((context, permit))
}

/// Waits for `work` until the deadline of the query.
///
/// # Errors
/// [`Error::Timeout`] at the deadline.
pub async fn within_deadline<T>(context: &QueryContext, work: impl Future<Output = T>) -> Result<T, Error> {
    tokio::time::timeout_at(context.deadline.into(), work).await.map_err(|_| timed_out())
}

/// Runs a fragment on the shards that can have its rows. The result holds the memory of its partials.
///
/// # Errors
/// Fails if a limit is exceeded, an operator fails, or a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn run_fragment(
    engine: &Engine,
    context: &QueryContext,
    fragment: SqlFragment,
) -> Result<ScatterResult, Error> {
    let shards = single_trace(&fragment.scan).map_or(ShardSelection::All, ShardSelection::Trace);
    let mut result =
        fetch(engine, context, shards, ReplicaSelection::Even, FragmentBody::Sql(fragment)).await?;
    result.missing = context.check_missing(std::mem::take(&mut result.missing))?;
    Ok(result)
}

/// Returns the trace to which a scan of spans is restricted.
pub(crate) fn single_trace(scan: &TableScan) -> Option<TraceId> {
    let column = ScanColumn::Table(TableColumn::TraceId);
    let ids = scan.allowed_values(&column).find(|ids| ids.len() == 1 && scan.table == StoredTable::Spans)?;
    let id = ids.first().filter(|id| id.len() == 32)?;
    Some(TraceId(u128::from_str_radix(id, 16).ok()?.to_be_bytes()))
}
