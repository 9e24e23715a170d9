//! `GET /api/v1/causes`: ranks the likely causes of a problem.

use tricord_api::types::causes::{CausesParams, CausesReport};
use tricord_correlation::causes::{AnalysisHints, CausesRequest, history_of};
use tricord_engine::Error;
use tricord_incidents::incidents;

use super::request::{count_in_session, include_baseline, resolve_baseline, resolve_window};
use crate::api::typed_handler::{ApiCall, ApiResult};

pub(super) async fn find_causes(call: ApiCall, params: CausesParams) -> ApiResult<CausesReport> {
    let request = parse_request(params, &call);
    let range = |request: &CausesRequest| {
        include_baseline(history_of(request.window, request.baseline), request.baseline)
    };
    count_in_session(&call, request, range, |session, request| {
        Box::pin(incidents::investigate(session, request))
    })
    .await
}

fn parse_request(params: CausesParams, call: &ApiCall) -> Result<CausesRequest, Error> {
    let now_ms = call.context.now_ms;
    Ok(CausesRequest {
        service: params.service.into(),
        window: resolve_window(params.time, params.window, now_ms)?,
        baseline: resolve_baseline(params.baseline_start, params.baseline_end)?,
        onset_ms: None,
        hints: AnalysisHints::default(),
        now_ms,
        definitions: call.proxy.entity_definitions(),
    })
}
