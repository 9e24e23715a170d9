//! `GET /api/v1/impact`: counts the requests that depend on a service.

use tricord_api::types::impact::{ImpactParams, ImpactReport};
use tricord_correlation::impact::{self, ImpactRequest};
use tricord_engine::Error;

use super::request::{count_in_session, require_service, resolve_window};
use crate::api::typed_handler::{ApiCall, ApiResult};

pub(super) async fn find_impact(call: ApiCall, params: ImpactParams) -> ApiResult<ImpactReport> {
    let request = parse_request(params, call.context.now_ms);
    count_in_session(
        &call,
        request,
        |request| request.window,
        |session, request| Box::pin(impact::find_impact(session, request)),
    )
    .await
}

fn parse_request(params: ImpactParams, now_ms: i64) -> Result<ImpactRequest, Error> {
    Ok(ImpactRequest {
        service: require_service(params.service)?,
        window: resolve_window(params.time, params.window, now_ms)?,
        failed_only: params.failed.unwrap_or(false),
        attributes: params.by,
    })
}
