//! Admin endpoints for operators and tests: deleting series, flushing and compaction.

use axum::extract::State;
use axum::http::StatusCode;
use futures::future::join_all;
use serde_json::json;
use tricord_model::{Deletion, NodeId};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::delete::delete;
use tricord_wire::proto::datanode::{FlushRequest, FlushResponse};

use super::params::{match_sets, time_range};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, Reply};
use crate::state::Proxy;

/// `POST|PUT /admin/tsdb/delete_series`: deletes the samples of the matching series in a time range.
pub(super) async fn delete_series(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<StatusCode, ErrorReply> {
    proxy.check_admin()?;
    let tenant = context.tenants.only()?;
    let selectors = match_sets(&context).map_err(|why| Error::parameter("match[]", why))?;
    if selectors.is_empty() {
        return Err(Error::BadData("no match[] parameter provided".to_owned()).into());
    }
    let (start_ms, end_ms) = time_range(&context)?;
    if end_ms < start_ms {
        return Err(Error::parameter("end", "end timestamp must not be before start time").into());
    }
    let deletion = Deletion { selectors, start_ms, end_ms, ..Deletion::default() };
    delete(proxy.engine(), tenant, &deletion).await?;
    tracing::info!(
        %tenant, start_ms, end_ms,
        selectors = context.params.all("match[]").collect::<Vec<_>>().join(" "),
        "series are deleted"
    );
    Ok(StatusCode::NO_CONTENT)
}

/// `POST|PUT /admin/tsdb/clean_tombstones`: makes every data node remove deleted data from disk.
pub(super) async fn clean_tombstones(State(proxy): State<Proxy>) -> Result<StatusCode, ErrorReply> {
    proxy.check_admin()?;
    let (nodes, sum) = order(&proxy, FlushRequest { clean: true, ..FlushRequest::default() }).await?;
    if sum.deletes_left > 0 {
        let text = format!(
            "{} deletes are not carried out on the disks of {nodes} data nodes yet, as shards change or replicas lag: \
             try again",
            sum.deletes_left
        );
        return Err(Error::Unavailable(text).into());
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `POST|PUT /admin/tsdb/snapshot`: not supported.
pub(super) async fn snapshot(State(proxy): State<Proxy>) -> ErrorReply {
    let text = "snapshots are not offered: copy the data directory of a node that is stopped";
    proxy.check_admin().err().unwrap_or_else(|| Error::NotFound(text.to_owned())).into()
}

/// `POST /admin/flush`: makes every data node seal and flush its memtables.
pub(super) async fn flush(State(proxy): State<Proxy>) -> Result<Reply, ErrorReply> {
    let (nodes, sum) = order(&proxy, FlushRequest::default()).await?;
    Ok(Reply::json(&json!({ "nodes": nodes, "windows": sum.windows, "bytes": sum.bytes })))
}

/// `POST /admin/merge`: like [`flush`], and then every data node compacts its windows as far as possible,
/// without throttling.
pub(super) async fn merge(State(proxy): State<Proxy>) -> Result<Reply, ErrorReply> {
    let (nodes, sum) = order(&proxy, FlushRequest { merge: true, ..FlushRequest::default() }).await?;
    Ok(Reply::json(&json!({
        "nodes": nodes,
        "windows": sum.windows,
        "bytes": sum.bytes,
        "merged": sum.merged,
        "mergedBytes": sum.merged_bytes,
    })))
}

/// Sends `request` to every data node that has an in-sync replica. Returns the number of nodes and the sum of
/// their responses.
async fn order(proxy: &Proxy, request: FlushRequest) -> Result<(usize, FlushResponse), Error> {
    let cluster = proxy.scatter().cluster();
    let map = cluster.map();
    let mut nodes: Vec<NodeId> = map.shards.iter().flat_map(|shard| shard.in_sync.iter().copied()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let flushes = nodes.iter().map(|node| async move {
        let node_service = cluster.data_node(*node)?;
        node_service.flush(request).await
    });
    let (mut sum, mut failed) = (FlushResponse::default(), Vec::new());
    for (node, result) in nodes.iter().zip(join_all(flushes).await) {
        match result {
            Ok(flushed) => {
                sum.windows += flushed.windows;
                sum.bytes += flushed.bytes;
                sum.merged += flushed.merged;
                sum.merged_bytes += flushed.merged_bytes;
                sum.deletes_left += flushed.deletes_left;
            }
            Err(error) => failed.push(format!("node {node}: {error}")),
        }
    }
    if !failed.is_empty() {
        let text = format!("not every data node could flush: {}", failed.join("; "));
        return Err(Error::Unavailable(text));
    }
    Ok((nodes.len(), sum))
}
