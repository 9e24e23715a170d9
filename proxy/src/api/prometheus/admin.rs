//! Admin endpoints for operators and tests: deleting series, flushing and compaction.

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures::future::join_all;
use tricord_api::types::admin::{CompactionTotals, FlushTotals};
use tricord_engine::{Error, expiry};
use tricord_model::{DeletionSpec, NodeId, Signal};
use tricord_wire::proto::datanode::{FlushRequest, FlushResponse};

use super::params::{parse_match_selectors, parse_time_range};
use crate::api::context::RequestContext;
use crate::api::deletion::{TimeUnits, delete_records, reject_ambiguous_times};
use crate::api::reply::ErrorReply;
use crate::api::typed_handler::{ApiResult, TypedReply};
use crate::state::Proxy;

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(60);

/// `POST|PUT /admin/tsdb/delete_series`: deletes the samples of the matching series in a time range.
pub(super) async fn delete_series(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    delete_matching(proxy, context, Signal::Metrics).await
}

/// `POST /admin/profiles/delete`: like [`delete_series`], for profiles.
pub(super) async fn delete_profiles(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    delete_matching(proxy, context, Signal::Profiles).await
}

async fn delete_matching(
    proxy: Proxy,
    context: RequestContext,
    signal: Signal,
) -> Result<Response, ErrorReply> {
    proxy.check_admin()?;
    context.reject_clusters()?;
    let tenant = context.tenants.single()?;
    let selectors =
        parse_match_selectors(&context).map_err(|reason| Error::invalid_parameter("match[]", reason))?;
    if selectors.is_empty() {
        return Err(Error::BadData("no match[] parameter provided".to_owned()).into());
    }
    reject_ambiguous_times(&context.params, TimeUnits::Seconds)?;
    let (start_ms, end_ms) = parse_time_range(&context)?;
    if end_ms < start_ms {
        return Err(Error::invalid_parameter("end", "end timestamp must not be before start time").into());
    }

    let deletes_profiles = signal == Signal::Profiles;
    let deletion = DeletionSpec { selectors, start_ms, end_ms, deletes_profiles, ..DeletionSpec::default() };
    let response = delete_records(&proxy, tenant, &deletion).await?;
    tracing::info!(
        %tenant, ?signal, start_ms, end_ms,
        selectors = context.params.all("match[]").collect::<Vec<_>>().join(" "),
        "deleted series"
    );
    Ok(response)
}

/// `POST|PUT /admin/tsdb/clean_tombstones`: makes every data node remove deleted data from disk.
pub(super) async fn clean_tombstones(State(proxy): State<Proxy>) -> Result<StatusCode, ErrorReply> {
    proxy.check_admin()?;
    let (nodes, totals) =
        flush_all_nodes(&proxy, FlushRequest { clean: true, ..FlushRequest::default() }).await?;
    if totals.deletes_left > 0 {
        let message = format!(
            "{} deletes are still pending on the disks of the {nodes} data nodes because shards are \
             changing or replicas are lagging; try again",
            totals.deletes_left
        );
        return Err(Error::Unavailable(message).into());
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /admin/confirm_expiry`: makes every primary end the retention grace period.
pub(super) async fn confirm_expiry(State(proxy): State<Proxy>) -> Result<StatusCode, ErrorReply> {
    proxy.check_admin()?;
    expiry::confirm(proxy.scatter().cluster(), CONFIRM_TIMEOUT).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST|PUT /admin/tsdb/snapshot`: not supported.
pub(super) async fn snapshot(State(proxy): State<Proxy>) -> ErrorReply {
    let message = "TSDB snapshots are not supported; use `tricord cluster backup`";
    proxy.check_admin().err().unwrap_or_else(|| Error::NotFound(message.to_owned())).into()
}

/// `POST /admin/flush`: makes every data node seal and flush its memtables.
pub(super) async fn flush(proxy: Proxy, _: HeaderMap) -> ApiResult<FlushTotals> {
    let (nodes, totals) = flush_all_nodes(&proxy, FlushRequest::default()).await?;
    TypedReply::new(&FlushTotals { nodes, windows: totals.windows, bytes: totals.bytes })
}

/// `POST /admin/merge`: like [`flush`], and then every data node compacts its windows as far as possible,
/// without throttling.
pub(super) async fn compact(proxy: Proxy, _: HeaderMap) -> ApiResult<CompactionTotals> {
    let (nodes, totals) =
        flush_all_nodes(&proxy, FlushRequest { merge: true, ..FlushRequest::default() }).await?;
    let flushed = FlushTotals { nodes, windows: totals.windows, bytes: totals.bytes };
    TypedReply::new(&CompactionTotals { flushed, merged: totals.merged, merged_bytes: totals.merged_bytes })
}

/// Sends `request` to every data node that has an in-sync replica. Returns the number of nodes and the sum of
/// their responses.
async fn flush_all_nodes(proxy: &Proxy, request: FlushRequest) -> Result<(usize, FlushResponse), Error> {
    let cluster = proxy.scatter().cluster();
    let map = cluster.map();
    let mut nodes: Vec<NodeId> = map.shards.iter().flat_map(|shard| shard.in_sync.iter().copied()).collect();
    if request.clean {
        // A drained node may have erased spans in its obsolete files.
        nodes.extend(map.nodes.iter().filter(|node| node.draining && node.alive).map(|node| node.id));
    }
    nodes.sort_unstable();
    nodes.dedup();
    let flushes = nodes.iter().map(|node| async move {
        let node_service = cluster.data_node(*node)?;
        node_service.flush(request).await
    });
    let (mut totals, mut failed) = (FlushResponse::default(), Vec::new());
    for (node, result) in nodes.iter().zip(join_all(flushes).await) {
        match result {
            Ok(flushed) => {
                totals.windows += flushed.windows;
                totals.bytes += flushed.bytes;
                totals.merged += flushed.merged;
                totals.merged_bytes += flushed.merged_bytes;
                totals.deletes_left += flushed.deletes_left;
            }
            Err(error) => failed.push(format!("node {node}: {error}")),
        }
    }
    if !failed.is_empty() {
        let message = format!("flush failed on some data nodes: {}", failed.join("; "));
        return Err(Error::Unavailable(message));
    }
    Ok((nodes.len(), totals))
}
