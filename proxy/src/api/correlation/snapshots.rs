//! `/api/v1/snapshots`: creates, lists and deletes snapshots.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use tracing::Instrument;
use tricord_correlation::Period;
use tricord_correlation::snapshots::{self, SnapshotQuota, SnapshotRequest};
use tricord_proxy_engine::Error;

use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply, to_json};
use crate::state::Proxy;

/// `POST /api/v1/snapshots`
pub(super) async fn create(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let (tenant, params) = (context.tenants.single()?.clone(), &context.params);
    let start_ms =
        params.time("start")?.ok_or_else(|| Error::invalid_parameter("start", "a start time is required"))?;
    // A later end would pin future traces, and describe data that the copy cannot contain.
    let end_ms = params.time("end")?.map_or(context.now_ms, |end_ms| end_ms.min(context.now_ms));
    let request = SnapshotRequest {
        name: params.get("name").to_owned(),
        services: params.all("service").map(str::to_owned).collect(),
        namespace: params.get("namespace").to_owned(),
        environment: params.get("environment").to_owned(),
        period: Period::new("time range", start_ms, end_ms)?,
    };
    let config = proxy.config();
    let quota =
        SnapshotQuota { max_count: config.max_snapshots, max_bytes: config.max_snapshot_bytes.as_u64() };
    // The copy continues if the client disconnects. The quota on the count bounds the running copies.
    let copy = async move {
        let result = snapshots::create(proxy.engine(), &tenant, request, quota).await;
        match &result {
            Ok(snapshot) => {
                tracing::info!(%tenant, snapshot = snapshot.name, bytes = snapshot.size.bytes, "created snapshot");
            }
            Err(error) => tracing::info!(%tenant, %error, "cannot create snapshot"),
        }
        result
    };
    let joined = tokio::spawn(copy.in_current_span()).await;
    let snapshot = joined.map_err(|error| Error::Internal(format!("the copy failed: {error}")))??;
    let reply = JsonReply::new(to_json(&snapshot)?);
    Ok(snapshot.warnings.into_iter().map(Some).fold(reply, JsonReply::with_warning))
}

/// `GET /api/v1/snapshots`
pub(super) async fn list(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    Ok(JsonReply::new(to_json(&snapshots::list(proxy.engine(), context.tenants.single()?).await?)?))
}

/// `GET /api/v1/snapshots/{name}`
pub(super) async fn find(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    Ok(JsonReply::new(to_json(&snapshots::find(proxy.engine(), context.tenants.single()?, &name).await?)?))
}

/// `DELETE /api/v1/snapshots/{name}`
pub(super) async fn delete(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, ErrorReply> {
    let tenant = context.tenants.single()?;
    snapshots::delete(proxy.engine(), tenant, &name).await?;
    tracing::info!(%tenant, snapshot = name, "deleted snapshot");
    Ok(StatusCode::NO_CONTENT)
}
