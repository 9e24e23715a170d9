//! Lookups in the metrics index: series, labels, metadata, exemplars and cardinality.

use tricord_fragment::{CardinalityStats, FragmentBody, LabelQuery, Partial};
use tricord_model::{Exemplar, Labels, MetricMetadata};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::merge::lists::{self, LimitedList};
use crate::resources::QueryResources;
use crate::scatter::{MissingShard, ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// The result of a lookup.
#[derive(Debug)]
pub struct LookupResult<T> {
    /// The merged value.
    pub value: T,
    /// Shards that the value does not cover completely.
    pub missing: Vec<MissingShard>,
    /// The lookup's permit and memory reservation.
    pub resources: QueryResources,
}

/// Returns the sorted label sets of the matching series.
///
/// # Errors
/// Fails if the lookup exceeds a limit or times out, or if a shard is missing and partial results are not
/// allowed.
#[tricord_runtime::boxed_future]
pub async fn list_series(
    engine: &Engine,
    context: &QueryContext,
    query: LabelQuery,
) -> Result<LookupResult<LimitedList<Vec<Labels>>>, Error> {
    let limit = query.limit;
    run_lookup(engine, context, FragmentBody::Series(query), |partials| lists::merge_series(partials, limit))
        .await
}

/// Returns the sorted label names of the matching series.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_label_names(
    engine: &Engine,
    context: &QueryContext,
    query: LabelQuery,
) -> Result<LookupResult<LimitedList<Vec<String>>>, Error> {
    let limit = query.limit;
    run_lookup(engine, context, FragmentBody::LabelNames(query), |partials| {
        lists::merge_names(partials, limit)
    })
    .await
}

/// Returns the sorted values of the label `name` in the matching series.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_label_values(
    engine: &Engine,
    context: &QueryContext,
    name: String,
    query: LabelQuery,
) -> Result<LookupResult<LimitedList<Vec<String>>>, Error> {
    let limit = query.limit;
    let body = FragmentBody::LabelValues { name, query };
    run_lookup(engine, context, body, |partials| lists::merge_names(partials, limit)).await
}

/// Returns the metadata of the metric family `family`, or of all families if `family` is empty. A limit of 0
/// means unlimited.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_metadata(
    engine: &Engine,
    context: &QueryContext,
    family: String,
    limit: u64,
    limit_per_family: u64,
) -> Result<LookupResult<Vec<(String, Vec<MetricMetadata>)>>, Error> {
    let body = FragmentBody::Metadata { family, limit };
    run_lookup(engine, context, body, |partials| lists::merge_metadata(partials, limit, limit_per_family))
        .await
}

/// Returns the exemplars of the matching series.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_exemplars(
    engine: &Engine,
    context: &QueryContext,
    query: LabelQuery,
) -> Result<LookupResult<Vec<(Labels, Vec<Exemplar>)>>, Error> {
    run_lookup(engine, context, FragmentBody::Exemplars(query), lists::merge_exemplars).await
}

/// Returns cardinality statistics with the `top` largest entries in each list.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn compute_cardinality(
    engine: &Engine,
    context: &QueryContext,
    top: u32,
) -> Result<LookupResult<CardinalityStats>, Error> {
    // Each shard returns more entries than requested: an entry that is large in total may be small on every
    // shard.
    let body = FragmentBody::Cardinality { top: top.saturating_mul(10) };
    run_lookup(engine, context, body, |partials| lists::merge_cardinality(partials, top as usize)).await
}

async fn run_lookup<T>(
    engine: &Engine,
    context: &QueryContext,
    body: FragmentBody,
    merge: impl FnOnce(Vec<Partial>) -> Result<T, Error>,
) -> Result<LookupResult<T>, Error> {
    let mut resources = engine.admit(context).await?;
    let scattered = fetch(engine, context, ShardSelection::All, ReplicaSelection::Few, body).await?;
    resources.join(scattered.resources);
    let value = merge(scattered.partials)?;
    Ok(LookupResult { value, missing: context.check_missing(scattered.missing)?, resources })
}
