//! Defaults and limits of the query parameters that several routes of the on-call API share.

use std::ops::Range;

use tricord_api::ApiError;
use tricord_api::types::on_call::OnCallRangeParams;
pub(super) use tricord_model::time_units::DAY_MS;

/// How far ahead shifts and gaps are listed by default.
pub(super) const LOOKAHEAD_MS: i64 = 14 * DAY_MS;

/// Returns the range of a route that looks ahead. It starts now by default.
pub(super) fn future_range(params: &OnCallRangeParams, now_ms: i64) -> Result<Range<i64>, ApiError> {
    let start_ms = params.start.map_or(now_ms, |start| start.0);
    check_range(start_ms..params.end.map_or(start_ms + LOOKAHEAD_MS, |end| end.0))
}

/// Returns the range of a route that looks back. It ends now by default.
pub(super) fn past_range(params: &OnCallRangeParams, default_length_ms: i64) -> Result<Range<i64>, ApiError> {
    // Events have the time of the proxy that recorded them, whose clock may be ahead.
    const MAX_CLOCK_SKEW_MS: i64 = 60_000;

    let now_ms = tricord_runtime::now_ms();
    let end_ms = params.end.map(|end| end.0);
    let default_start_ms = (end_ms.unwrap_or(now_ms) - default_length_ms).max(0);
    let start_ms = params.start.map_or(default_start_ms, |start| start.0);
    check_range(start_ms..end_ms.unwrap_or(now_ms + MAX_CLOCK_SKEW_MS))
}

pub(super) fn check_limit(limit: u64, max: u64) -> Result<usize, ApiError> {
    if (1..=max).contains(&limit) {
        Ok(limit as usize)
    } else {
        Err(ApiError::bad_request(format!("invalid limit \"{limit}\"; use a number from 1 to {max}")))
    }
}

fn check_range(range: Range<i64>) -> Result<Range<i64>, ApiError> {
    if range.is_empty() { Err(ApiError::bad_request("end must be after start")) } else { Ok(range) }
}
