//! The parameters and the session handling that all correlation routes share.

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use futures::future::BoxFuture;
use serde::Serialize;
use tricord_agent_control::CountSource;
use tricord_api::time::{DurationParam, TimeParam};
use tricord_api::types::correlation::ServiceParams;
use tricord_correlation::{CorrelationSession, Period, ServiceId};
use tricord_engine::Error;
use tricord_trace_analysis::source_links::SourceLinkOverride;

use crate::api::context::RequestContext;
use crate::api::reply::{JsonReply, to_json};
use crate::api::request_body::read_request_body;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::state::Proxy;

const DEFAULT_WINDOW_MS: i64 = 5 * 60_000;
const MAX_SMALL_BODY_BYTES: usize = 32 << 10;

/// Reads the body of a note or a definition.
pub(super) async fn read_small_body(headers: &HeaderMap, body: Body) -> Result<Bytes, Error> {
    let body = read_request_body(headers, body, MAX_SMALL_BODY_BYTES).await;
    body.map_err(|reason| Error::BadData(format!("cannot read the body: {reason}")))
}

/// Returns the service of a route that requires one.
pub(super) fn require_service(service: ServiceParams) -> Result<ServiceId, Error> {
    if service.name.is_empty() {
        return Err(Error::invalid_parameter("service", "a service name is required"));
    }
    Ok(service.into())
}

/// Returns the period of length `window` that ends at `time`.
pub(super) fn resolve_window(
    time: Option<TimeParam>,
    window: Option<DurationParam>,
    now_ms: i64,
) -> Result<Period, Error> {
    let end_ms = time.map_or(now_ms, |time| time.0);
    let window_ms = window.map_or(DEFAULT_WINDOW_MS, |window| window.0);
    Ok(Period::new("window", end_ms.saturating_sub(window_ms), end_ms)?)
}

/// Returns the period from `start` to `end`. By default, it lasts `default_ms` and ends now.
pub(super) fn resolve_range(
    start: Option<TimeParam>,
    end: Option<TimeParam>,
    default_ms: i64,
    now_ms: i64,
) -> Result<Period, Error> {
    let end_ms = end.map_or(now_ms, |end| end.0);
    let start_ms = start.map_or(end_ms.saturating_sub(default_ms), |start| start.0);
    Ok(Period::new("time range", start_ms, end_ms)?)
}

/// Returns the baseline period. Either both bounds or neither must be set.
pub(super) fn resolve_baseline(
    start: Option<TimeParam>,
    end: Option<TimeParam>,
) -> Result<Option<Period>, Error> {
    match (start, end) {
        (None, None) => Ok(None),
        (Some(start), Some(end)) => Ok(Some(Period::new("baseline", start.0, end.0)?)),
        _ => Err(Error::BadData("set both baseline_start and baseline_end, or neither".to_owned())),
    }
}

/// Returns the shortest period that includes `window` and `baseline`.
pub(super) fn include_baseline(window: Period, baseline: Option<Period>) -> Period {
    let baseline = baseline.unwrap_or(window);
    Period { start_ms: window.start_ms.min(baseline.start_ms), end_ms: window.end_ms.max(baseline.end_ms) }
}

/// Returns the `limit` parameter, or `default` if it is zero or not set.
pub(super) fn resolve_limit(limit: Option<u64>, default: usize, max: u64) -> Result<usize, Error> {
    match limit.unwrap_or(0) {
        0 => Ok(default),
        limit if limit <= max => Ok(usize::try_from(limit).unwrap_or(usize::MAX)),
        limit => Err(Error::invalid_parameter("limit", format!("{limit} exceeds the maximum of {max}"))),
    }
}

/// Returns the source link settings of the request's tenant.
pub(super) fn source_link_overrides(
    proxy: &Proxy,
    context: &RequestContext,
) -> Result<Vec<SourceLinkOverride>, Error> {
    let tenant = context.tenants.single()?;
    let mut overrides = proxy.config().source_links.clone();
    overrides.retain(|entry| entry.tenant_name() == tenant.owner_name());
    Ok(overrides)
}

/// Computes the response `R` to the request `Q`.
type SessionOperation<Q, R> =
    for<'a> fn(&'a CorrelationSession<'a>, &'a Q) -> BoxFuture<'a, Result<R, Error>>;

/// Runs `operation` in a new session and renders its result. `request` is a `Result`, so that the query metrics
/// also count requests that fail validation.
pub(super) async fn run_in_session<Q, R: Serialize>(
    call: &ApiCall,
    request: Result<Q, Error>,
    operation: SessionOperation<Q, R>,
) -> ApiResult<R> {
    run_with_warning(call, request, operation, None).await
}

/// Like [`run_in_session`], for a result that has counts of spans. `range` returns the time range of the counts.
pub(super) async fn count_in_session<Q, R: Serialize>(
    call: &ApiCall,
    request: Result<Q, Error>,
    range: fn(&Q) -> Period,
    operation: SessionOperation<Q, R>,
) -> ApiResult<R> {
    let range = request.as_ref().ok().map(range);
    let warning = match range {
        Some(range) => call.proxy.sampling_warning(&call.context, CountSource::SpanMetrics, range).await,
        None => None,
    };
    run_with_warning(call, request, operation, warning).await
}

async fn run_with_warning<Q, R: Serialize>(
    call: &ApiCall,
    request: Result<Q, Error>,
    operation: SessionOperation<Q, R>,
    warning: Option<String>,
) -> ApiResult<R> {
    let query = async move {
        let request = request?;
        let session = start_session(&call.proxy, &call.context)?;
        let result = operation(&session, &request).await?;
        reply(&result, session, &call.context).map(|reply| reply.with_warning(warning))
    };
    call.proxy.observe("correlation", query).await.map(TypedReply::from_rendered)
}

/// Starts a session for a request. Correlation never joins the data of several tenants.
pub(super) fn start_session<'a>(
    proxy: &'a Proxy,
    context: &RequestContext,
) -> Result<CorrelationSession<'a>, Error> {
    context.tenants.single()?;
    Ok(CorrelationSession::new(proxy.engine(), proxy.query_context(context)))
}

/// Renders a result with the warnings of the session that computed it.
pub(super) fn reply(
    result: &impl Serialize,
    session: CorrelationSession<'_>,
    context: &RequestContext,
) -> Result<JsonReply, Error> {
    let body = to_json(result)?;
    session.report_member_warnings();
    let outcome = session.finish();
    let reply = outcome.warnings.into_iter().map(Some).fold(JsonReply::new(body), JsonReply::with_warning);
    reply.with_missing_shards(outcome.missing.into_iter().collect(), context.allows_partial)
}
