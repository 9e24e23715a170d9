//! `GET /api/v1/compare`: finds the attributes that distinguish a selection of spans or log lines.

use tricord_api::types::compare::{CompareParams, CompareReport};
use tricord_correlation::compare::{self, CompareRequest, Signal};
use tricord_engine::Error;

use super::request::{count_in_session, include_baseline, resolve_baseline, resolve_limit, resolve_range};
use crate::api::typed_handler::{ApiCall, ApiResult};

const DEFAULT_RANGE_MS: i64 = 3_600_000;
const DEFAULT_LIMIT: usize = 10;
const MAX_LIMIT: u64 = 100;

fn parse_request(params: CompareParams, now_ms: i64) -> Result<CompareRequest, Error> {
    let signal = match params.signal.as_str() {
        "traces" => Signal::Traces,
        "logs" => Signal::Logs,
        other => {
            return Err(Error::invalid_parameter(
                "signal",
                format!("expected traces or logs, got {other:?}"),
            ));
        }
    };
    let limit = resolve_limit(params.limit, DEFAULT_LIMIT, MAX_LIMIT)?;

    let query = |text: &str| Some(text.trim().to_owned()).filter(|query| !query.is_empty());
    Ok(CompareRequest {
        signal,
        selection: query(&params.selection)
            .ok_or_else(|| Error::invalid_parameter("selection", "a query is required"))?,
        scope: query(&params.baseline),
        period: resolve_range(params.start, params.end, DEFAULT_RANGE_MS, now_ms)?,
        baseline_period: resolve_baseline(params.baseline_start, params.baseline_end)?,
        limit,
    })
}

pub(super) async fn compare(call: ApiCall, params: CompareParams) -> ApiResult<CompareReport> {
    let request = parse_request(params, call.context.now_ms);
    let range = |request: &CompareRequest| include_baseline(request.period, request.baseline_period);
    count_in_session(&call, request, range, |session, request| Box::pin(compare::compare(session, request)))
        .await
}
