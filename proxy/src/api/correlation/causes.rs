//! `GET /api/v1/causes`: ranks the likely causes of a problem in a service.

use tricord_api::types::causes::{CausesParams, CausesReport};
use tricord_correlation::causes::{self, CausesRequest};
use tricord_proxy_engine::Error;

use super::request::{require_service, resolve_baseline, resolve_window, run_in_session};
use crate::api::typed_handler::{ApiCall, ApiResult};

pub(super) async fn find_causes(call: ApiCall, params: CausesParams) -> ApiResult<CausesReport> {
    let request = parse_request(params, call.context.now_ms);
    run_in_session(&call, request, |session, request| Box::pin(causes::find_causes(session, request))).await
}

fn parse_request(params: CausesParams, now_ms: i64) -> Result<CausesRequest, Error> {
    Ok(CausesRequest {
        service: require_service(params.service)?,
        window: resolve_window(params.time, params.window, now_ms)?,
        baseline: resolve_baseline(params.baseline_start, params.baseline_end)?,
        now_ms,
    })
}
