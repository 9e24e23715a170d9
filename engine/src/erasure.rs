//! Finds and erases the traces of one tenant or archive in the local cluster, and reports the progress.
//!
//! A search is resolved to trace IDs before anything is erased, so that no searched value is ever stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use tricord_fragment::FragmentBody;
use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, SearchQuery, SpanCondition, SpanField, TraceById, TraceSummary,
    TraceqlSearch,
};
use tricord_model::{
    DeletionSpec, DeletionTarget, NodeId, ShardId, SpanRecord, Tenant, TraceId, escape_regexp, protobuf,
};
use tricord_routing::{NodeRole, trace_shard};
use tricord_runtime::now_ms;
use tricord_traceql::spans::SERVICE_NAME;
use tricord_wire::proto::datanode::{NodeStatusRequest, NodeStatusResponse};

use crate::delete::reject_cluster_label;
use crate::delete_command::delete_in_shards;
use crate::deletion_log;
use crate::engine::Engine;
use crate::error::Error;
use crate::merge::trace::{merge_spans, merge_traces};
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::session::QuerySession;
use crate::tags::check_deletion;

/// Maximum number of traces that one search finds, which is the limit of the data nodes.
pub const MAX_FOUND_TRACES: usize = 10_000;
/// The number of trace IDs that fit into [`DeletionSpec::MAX_BYTES`].
const MAX_TRACES_PER_ENTRY: usize = 4_000;
const MAX_CONCURRENT_CALLS: usize = 8;
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Selects the traces to erase. Time ranges are in nanoseconds, and an end of 0 means unlimited.
pub enum TraceSelection {
    /// The traces with these IDs.
    Ids(Vec<TraceId>),
    /// The traces in which a span, or its resource, scope, events or links, have an attribute.
    Attribute {
        /// The name of the attribute.
        name: String,
        /// The value, which also matches a number or boolean with the same text.
        value: String,
        /// The range of span start times.
        range: (u64, u64),
    },
    /// The traces that match a TraceQL search.
    Query {
        /// The search.
        query: String,
        /// The time range that the traces overlap.
        range: (u64, u64),
    },
}

/// The unfinished erasures of a tenant, summed over all data nodes.
#[derive(Debug, Default)]
pub struct ClusterErasureProgress {
    /// The replicas whose files or live cold objects may still have erased spans.
    pub on_disk: u64,
    /// The other replicas whose replaced cold objects are not deleted yet.
    pub in_cold_storage: u64,
    /// The data nodes that are unreachable or may not have all entries.
    pub unverified_nodes: u64,
}

/// Checks that `tenant` can erase `selection`.
///
/// # Errors
/// [`Error::BadData`] if a query mentions a tag or the cluster label.
#[tricord_runtime::boxed_future]
pub async fn check(engine: &Engine, tenant: &Tenant, selection: &TraceSelection) -> Result<(), Error> {
    // Like the query of a pin, this one is compared with stored attributes only.
    let TraceSelection::Query { query, .. } = selection else { return Ok(()) };
    let pin = DeletionSpec { pin_query: Some(query.clone()), ..DeletionSpec::default() };
    reject_cluster_label(engine, tenant, &pin)?;
    check_deletion(engine, tenant, &pin).await
}

/// Returns the selected traces. A search returns the newest [`MAX_FOUND_TRACES`].
///
/// # Errors
/// Fails if a shard or cold object is missing, or if a search exceeds a limit.
#[tricord_runtime::boxed_future]
pub async fn find(
    engine: &Engine,
    tenant: &Tenant,
    selection: &TraceSelection,
) -> Result<Vec<TraceSummary>, Error> {
    let session = QuerySession::start(engine, engine.context(tenant.clone().into(), now_ms())).await?;
    let limit = MAX_FOUND_TRACES as u32;

    let body = match selection {
        TraceSelection::Ids(ids) => {
            let lookups: Vec<_> = ids.iter().map(|id| look_up(&session, *id)).collect();
            let found: Vec<Option<TraceSummary>> =
                stream::iter(lookups).buffered(MAX_CONCURRENT_CALLS).try_collect().await?;
            return Ok(found.into_iter().flatten().collect());
        }
        TraceSelection::Attribute { name, value, range } => FragmentBody::TraceSearch(SearchQuery {
            conditions: vec![attribute_condition(name, value)],
            start_ns: range.0,
            end_ns: range.1,
            min_trace_ns: 0,
            max_trace_ns: 0,
            limit,
            spans_per_trace: 0,
            ids_only: false,
        }),
        TraceSelection::Query { query, range } => FragmentBody::Traceql(TraceqlSearch {
            query: query.clone(),
            start_ns: range.0,
            end_ns: range.1,
            limit,
            spans_per_set: 1,
        }),
    };

    let scattered = session.run(ShardSelection::All, ReplicaSelection::Even, body).await?;
    session.context.check_missing(scattered.missing)?;
    if scattered.partials.iter().any(|partial| partial.truncated) {
        let message = "the search exceeds the limit of scanned spans; repeat it for shorter time ranges, or raise \
                       the proxy's max_samples";
        return Err(Error::Execution(message.to_owned()));
    }
    merge_traces(scattered.partials, MAX_FOUND_TRACES)
}

/// Returns a condition that compares an attribute's text with `value`. The equality of a search would convert `value`
/// to the attribute's type, so that `04711` would match the number 4711.
fn attribute_condition(name: &str, value: &str) -> SpanCondition {
    let is_convertible = value.parse::<f64>().is_ok() || value.to_ascii_lowercase().parse::<bool>().is_ok();
    let (op, operand) = if is_convertible {
        (ComparisonOp::Regex, escape_regexp(value))
    } else {
        (ComparisonOp::Equal, value.to_owned())
    };

    SpanCondition::new(SpanField::Anywhere(name.to_owned()), op, ConditionValue::Text(operand))
}

/// Returns the summary of a trace, if it exists. It counts only the loaded spans of a very large trace.
async fn look_up(session: &QuerySession<'_>, id: TraceId) -> Result<Option<TraceSummary>, Error> {
    let body = FragmentBody::TraceById(TraceById { trace_id: id.0, start_ns: 0, end_ns: 0 });
    let scattered = session.run(ShardSelection::Trace(id), ReplicaSelection::Few, body).await?;
    session.context.check_missing(scattered.missing)?;

    Ok(summarize(&merge_spans(scattered.partials)?))
}

/// Describes a trace by the first of its spans, which are sorted by start time.
fn summarize(spans: &[SpanRecord]) -> Option<TraceSummary> {
    let first = spans.first()?;
    let service = protobuf::messages(&first.resource, 1).find(|pair| protobuf::text(pair, 1) == SERVICE_NAME);

    Some(TraceSummary {
        trace_id: first.trace_id.0,
        root_service: service.map_or("", |pair| protobuf::text(protobuf::bytes(pair, 2), 1)).to_owned(),
        root_name: protobuf::text(&first.span, 5).to_owned(),
        start_ns: first.start_ns,
        spans: u32::try_from(spans.len()).unwrap_or(u32::MAX),
        ..TraceSummary::default()
    })
}

/// Erases all stored spans of the traces. No query returns them after this call.
///
/// # Errors
/// Names a shard that did not acknowledge the erasure. Other shards may have applied it.
#[tricord_runtime::boxed_future]
pub async fn erase(engine: &Engine, tenant: &Tenant, ids: &BTreeSet<TraceId>) -> Result<(), Error> {
    // The record comes first, because a repeated search would not find the erased traces again.
    if !tenant.is_archive() {
        let ids: Vec<TraceId> = ids.iter().copied().collect();
        for chunk in ids.chunks(MAX_FOUND_TRACES) {
            let Some(erasure) = DeletionSpec::erasure(chunk.to_vec()) else { continue };
            deletion_log::record(engine, tenant, &DeletionTarget::Records(erasure)).await?;
        }
    }

    let shard_count = engine.scatter().cluster().map().shard_count();
    let mut ids_by_shard: BTreeMap<ShardId, Vec<TraceId>> = BTreeMap::new();
    for id in ids {
        ids_by_shard.entry(trace_shard(tenant, id, shard_count)).or_default().push(*id);
    }

    let mut calls = Vec::new();
    for (shard, ids) in ids_by_shard {
        for chunk in ids.chunks(MAX_TRACES_PER_ENTRY) {
            calls.push(erase_in_shard(engine, tenant, shard, chunk.to_vec()));
        }
    }
    stream::iter(calls).buffered(MAX_CONCURRENT_CALLS).try_collect::<()>().await
}

async fn erase_in_shard(
    engine: &Engine,
    tenant: &Tenant,
    shard: ShardId,
    ids: Vec<TraceId>,
) -> Result<(), Error> {
    let Some(erasure) = DeletionSpec::erasure(ids) else { return Ok(()) };
    delete_in_shards(engine, tenant, &erasure, move |other, _| other == shard).await
}

/// Returns the progress of the erasures of a tenant and its archives. The nodes that have the bytes of former
/// replicas or deleted snapshots start to remove them.
///
/// # Errors
/// [`Error::Unavailable`] if the shard map is not known yet.
#[tricord_runtime::boxed_future]
pub async fn progress(engine: &Engine, tenant: &Tenant) -> Result<ClusterErasureProgress, Error> {
    let map =
        engine.scatter().cluster().map_with_shards(tokio::time::Instant::now() + STATUS_TIMEOUT).await?;
    let data_nodes = map.nodes.iter().filter(|node| matches!(node.role, NodeRole::Querier | NodeRole::All));
    let nodes: Vec<NodeId> = data_nodes.map(|node| node.id).collect();
    let joining: BTreeSet<NodeId> = map.shards.iter().flat_map(|config| &config.joining).copied().collect();

    let calls: Vec<_> = nodes.iter().map(|node| fetch_status(engine, tenant, *node)).collect();
    let mut progress = ClusterErasureProgress::default();
    for (node, status) in nodes.iter().zip(join_all(calls).await) {
        let Some(status) = status else {
            progress.unverified_nodes += 1;
            continue;
        };

        // A node may not know yet that a shard has moved away, and that it no longer receives the entries.
        let is_serving = status.replicas.iter().all(|replica| {
            matches!(replica.state.as_str(), "primary" | "follower")
                && map.shard(ShardId(replica.shard)).is_some_and(|config| config.in_sync.contains(node))
        });
        progress.unverified_nodes += u64::from(!is_serving || joining.contains(node));
        progress.on_disk += status.erasing_replicas;
        progress.in_cold_storage += status.erasing_cold_replicas;
    }
    Ok(progress)
}

/// Returns `None` if the node is unreachable.
async fn fetch_status(engine: &Engine, tenant: &Tenant, node: NodeId) -> Option<NodeStatusResponse> {
    let service = engine.scatter().cluster().data_node(node).ok()?;
    let request =
        NodeStatusRequest { erasure_tenant: tenant.as_str().to_owned(), ..NodeStatusRequest::default() };
    tokio::time::timeout(STATUS_TIMEOUT, service.status(request)).await.ok()?.ok()
}
