//! Reads the requests and calls of services from spans, at a bounded cost.
//!
//! Spans are sharded by trace ID, so some of the shards hold a uniform sample of whole traces. The spans of a few
//! shards are counted first, which determines how many shards fit the budget.

use std::num::NonZeroUsize;

use tricord_fragment::FragmentBody;
use tricord_fragment::operation_stats::{OperationStats, OperationStatsQuery};
use tricord_routing::OPERATION_STATS_FORMAT_LEVEL;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::merge::trace::merge_operation_stats;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// The number of shards whose spans are counted to estimate the total.
const ESTIMATE_SHARDS: usize = 4;

/// The operations of a sample of traces.
#[derive(Debug)]
pub struct SampledOperations {
    /// The operations of the shards that were read.
    pub stats: OperationStats,
    /// The number of all shards divided by the number of shards that were read.
    pub scale: f64,
}

/// Returns the operations of all traces, or of a sample if they have more than about `max_spans` spans. The
/// result holds no permit.
///
/// # Errors
/// [`Error::Execution`] if the query exceeds a limit or a data node does not support it. Also fails if it times
/// out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn read_operations(
    engine: &Engine,
    context: &QueryContext,
    query: OperationStatsQuery,
    max_spans: u64,
) -> Result<LookupResult<SampledOperations>, Error> {
    let map = engine.scatter().cluster().map();
    if map.format_level < OPERATION_STATS_FORMAT_LEVEL {
        return Err(Error::Execution("not all data nodes have been upgraded yet".to_owned()));
    }
    let shard_count = map.shards.len().max(1);

    let _permit = engine.admit(context).await?;
    let read = async |stride: usize, is_estimate: bool| {
        let shards = ShardSelection::EveryNth(NonZeroUsize::new(stride).unwrap_or(NonZeroUsize::MIN));
        let body = FragmentBody::OperationStats(OperationStatsQuery { is_estimate, ..query.clone() });
        let scattered = fetch(engine, context, shards, ReplicaSelection::Even, body).await?;
        let missing = context.check_missing(scattered.missing)?;

        let partials = scattered.partials;
        let stats =
            tricord_runtime::blocking_when(partials.len() > 1, || merge_operation_stats(partials)).await?;
        let scale = shard_count as f64 / shard_count.div_ceil(stride) as f64;
        Ok::<_, Error>(LookupResult {
            value: SampledOperations { stats, scale },
            missing,
            resources: scattered.resources,
        })
    };

    let estimate = read(shard_count.div_ceil(ESTIMATE_SHARDS), true).await?.value;
    let estimated_spans = estimate.stats.spans as f64 * estimate.scale;
    let stride = (estimated_spans / max_spans.max(1) as f64).ceil() as usize;
    read(stride.clamp(1, shard_count), false).await
}
