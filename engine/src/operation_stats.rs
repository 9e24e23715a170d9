//! Reads the requests and calls of services from spans, at a bounded cost.
//!
//! Spans are sharded by trace ID, so some of the shards hold a uniform sample of whole traces. The spans of a few
//! shards are counted first, which determines how many shards fit the budget. The members of a federation have
//! different numbers of shards, so each cluster has its own sample.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use tricord_fragment::operation_stats::{OperationStats, OperationStatsQuery};
use tricord_fragment::trace::TraceqlSeries;
use tricord_fragment::{FragmentBody, Partial};

use crate::cluster_name::ClusterName;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::merge::trace::{merge_operation_stats, merge_series};
use crate::scatter::{CallReport, ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// The number of shards whose spans are counted to estimate the total.
const ESTIMATE_SHARDS: usize = 4;
/// The result of a TraceQL count is estimated from one in this many shards.
const COUNT_STRIDE: NonZeroUsize = NonZeroUsize::new(32).unwrap();

/// The operations of a sample of one cluster's traces.
#[derive(Debug)]
pub struct SampledOperations {
    /// The operations of the shards that were read.
    pub stats: OperationStats,
    /// The number of all shards divided by the number of shards that were read.
    pub scale: f64,
    shard_count: usize,
}

/// Returns the operations of each cluster: of all traces, or of a sample if they have more than about `max_spans`
/// spans in total. A summary is never a sample. The result holds no permit.
///
/// # Errors
/// [`Error::Execution`] if the query exceeds a limit. Also fails if it times out, or if a shard is missing and
/// partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn read_operations(
    engine: &Engine,
    context: &QueryContext,
    query: OperationStatsQuery,
    max_spans: u64,
) -> Result<LookupResult<Vec<SampledOperations>>, Error> {
    let shard_count = engine.scatter().cluster().map().shards.len().max(1);

    let _permit = engine.admit(context).await?;
    let read = async |stride: usize, is_estimate: bool| {
        let shards = ShardSelection::EveryNth(NonZeroUsize::new(stride).unwrap_or(NonZeroUsize::MIN));
        let body = FragmentBody::OperationStats(OperationStatsQuery { is_estimate, ..query.clone() });
        let scattered = fetch(engine, context, shards, ReplicaSelection::Even, body).await?;
        let missing = context.check_missing(scattered.missing)?;

        let is_heavy = scattered.partials.len() > 1;
        let responses = scattered.calls.into_iter().zip(scattered.partials);
        let merge = move || merge_by_cluster(responses, shard_count, stride);
        let value = tricord_runtime::blocking_when(is_heavy, merge).await?;
        Ok::<_, Error>(LookupResult { value, missing, resources: scattered.resources })
    };

    if query.is_summary {
        return read(1, false).await;
    }

    // A remote member can have many more shards than this cluster.
    let min_stride = if context.has_remote_members() { ESTIMATE_SHARDS } else { 1 };
    let estimates = read(shard_count.div_ceil(ESTIMATE_SHARDS).max(min_stride), true).await?.value;
    let estimated_spans: f64 =
        estimates.iter().map(|estimate| estimate.stats.spans as f64 * estimate.scale).sum();

    let max_stride = estimates.iter().map(|estimate| estimate.shard_count).max().unwrap_or(1);
    let stride = (estimated_spans / max_spans.max(1) as f64).ceil() as usize;
    read(stride.clamp(1, max_stride), false).await
}

/// Estimates the result of a TraceQL count from a few shards, as if all clusters had as many as this one.
///
/// # Errors
/// Fails if the query exceeds a limit or times out. Missing shards count as empty.
#[tricord_runtime::boxed_future]
pub async fn estimate_count(
    engine: &Engine,
    context: &QueryContext,
    query: TraceqlSeries,
) -> Result<f64, Error> {
    let _permit = engine.admit(context).await?;
    let shards = ShardSelection::EveryNth(COUNT_STRIDE);
    let scattered =
        fetch(engine, context, shards, ReplicaSelection::Even, FragmentBody::TraceqlSeries(query)).await?;

    let count: f64 = merge_series(scattered.partials)?.into_counts().map(|(_, count)| count as f64).sum();
    let shard_count = engine.scatter().cluster().map().shards.len().max(1);
    Ok(count * shard_count as f64 / shard_count.div_ceil(COUNT_STRIDE.get()) as f64)
}

/// Merges the partials of each cluster, of which every `stride`-th shard was read.
fn merge_by_cluster(
    responses: impl Iterator<Item = (CallReport, Partial)>,
    local_shard_count: usize,
    stride: usize,
) -> Result<Vec<SampledOperations>, Error> {
    let mut clusters: BTreeMap<Option<ClusterName>, (usize, Vec<Partial>)> = BTreeMap::new();
    for (call, partial) in responses {
        let shard_count = if call.cluster.is_some() { call.cluster_shards.max(1) } else { local_shard_count };
        clusters.entry(call.cluster).or_insert((shard_count, Vec::new())).1.push(partial);
    }

    let merge = |(shard_count, partials): (usize, Vec<Partial>)| -> Result<SampledOperations, Error> {
        let scale = shard_count as f64 / shard_count.div_ceil(stride) as f64;
        Ok(SampledOperations { stats: merge_operation_stats(partials)?, scale, shard_count })
    };
    clusters.into_values().map(merge).collect()
}
