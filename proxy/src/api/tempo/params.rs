//! Time ranges in requests to Tempo's API.

use tricord_engine::Error;

use crate::api::context::RequestContext;

/// Parses `start` and `end` in seconds and returns them in nanoseconds. An `end` without a fraction includes
/// that whole second. 0 means unbounded.
pub(super) fn parse_time_range(context: &RequestContext) -> Result<(u64, u64), Error> {
    let nanos = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
    let start_ns = context.params.time("start")?.map_or(0, nanos);
    let end_ns = match context.params.time("end")? {
        None | Some(0) => 0,
        Some(ms) if ms % 1000 == 0 => nanos(ms).saturating_add(999_999_999),
        Some(ms) => nanos(ms).saturating_add(999_999),
    };
    if end_ns > 0 && start_ns > end_ns {
        return Err(Error::invalid_parameter("end", "end must not be before start"));
    }
    Ok((start_ns, end_ns))
}
