//! `/api/v1/snapshots`: creates, lists, renames and deletes snapshots.

use tracing::Instrument;
use tricord_api::types::snapshots::{Snapshot, SnapshotParams};
use tricord_correlation::Period;
use tricord_correlation::snapshots::{self, SnapshotQuota, SnapshotRequest};
use tricord_engine::Error;
use tricord_incidents::incidents::rename_snapshot;

use crate::api::reply::{JsonReply, to_json};
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};

pub(super) async fn create(call: ApiCall, params: SnapshotParams) -> ApiResult<Snapshot> {
    let ApiCall { proxy, context, .. } = call;
    let tenant = context.tenants.single()?.clone();

    if !params.rename.is_empty() {
        let has_scope =
            !(params.services.is_empty() && params.namespace.is_empty() && params.environment.is_empty());
        if has_scope || params.start.or(params.end).is_some() {
            return Err(Error::invalid_parameter("rename", "it allows only the parameter name"));
        }
        return TypedReply::new(
            &rename_snapshot(proxy.engine(), &tenant, &params.rename, params.name).await?,
        );
    }

    let start_ms =
        params.start.ok_or_else(|| Error::invalid_parameter("start", "a start time is required"))?.0;
    // A later end would pin future traces, and describe data that the copy cannot contain.
    let end_ms = params.end.map_or(context.now_ms, |end| end.0.min(context.now_ms));
    let request = SnapshotRequest {
        name: params.name,
        is_automatic: false,
        services: params.services,
        namespace: params.namespace,
        environment: params.environment,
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
    let reply = snapshot.warnings.into_iter().map(Some).fold(reply, JsonReply::with_warning);
    Ok(TypedReply::from_rendered(reply))
}

pub(super) async fn list(call: ApiCall, (): ()) -> ApiResult<Vec<Snapshot>> {
    TypedReply::new(&snapshots::list(call.proxy.engine(), call.context.tenants.single()?).await?)
}

pub(super) async fn find(call: ApiCall, (): ()) -> ApiResult<Snapshot> {
    TypedReply::new(&snapshots::find(call.proxy.engine(), call.context.tenants.single()?, &call.name).await?)
}

pub(super) async fn delete(call: ApiCall, (): ()) -> ApiResult<()> {
    let tenant = call.context.tenants.single()?;
    snapshots::delete(call.proxy.engine(), tenant, &call.name).await?;
    tracing::info!(%tenant, snapshot = call.name, "deleted snapshot");
    Ok(TypedReply::no_content())
}
