//! Single lookups for clients that need one example of a failure, such as alert annotations.

use tricord_model::TraceId;
use tricord_proxy_engine::Error;

use super::logs::filter_errors;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// Returns the newest trace that overlaps `period` and has a failed span of `service`.
///
/// # Errors
/// Fails if the query exceeds a limit or times out.
pub async fn find_failed_trace(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    period: Period,
) -> Result<Option<TraceId>, Error> {
    let query = format!("{{ {} && status = error }}", service.span_condition());
    let traces = session.search_traces(&query, period, 1).await?;
    Ok(traces.first().map(|trace| TraceId(trace.trace_id)))
}

/// Returns the LogQL query for the error lines of `service`, or `None` if it logged no error in `period`.
///
/// # Errors
/// Fails if the query exceeds a limit or times out.
pub async fn find_error_log_query(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    period: Period,
) -> Result<Option<String>, Error> {
    let query = filter_errors(&service.log_selector());
    let (found, _memory) = session.query_lines(&query, period, 1).await?;
    Ok((!found.lines.is_empty()).then_some(query))
}
