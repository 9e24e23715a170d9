//! `/api/v1/slos`: defines SLOs, and reports their error budgets.

use axum::body::Body;
use axum::http::header;
use tricord_agent_control::CountSource;
use tricord_api::types::slos::{Slo, SloList, SloParams};
use tricord_correlation::{CorrelationSession, Period};
use tricord_incidents::slos;
use tricord_model::time_units::DAY_MS;

use super::request::{count_in_session, read_small_body, reply, run_in_session, start_session};
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};

/// Returns the longest window that an SLO can have at `time_ms`.
fn longest_window(time_ms: i64) -> Period {
    Period { start_ms: time_ms.saturating_sub(slos::MAX_PERIOD_DAYS * DAY_MS), end_ms: time_ms }
}

fn reply_with_etag(slo: &Slo, session: CorrelationSession<'_>, call: &ApiCall) -> ApiResult<Slo> {
    let reply = TypedReply::from_rendered(reply(slo, session, &call.context)?);
    Ok(reply.with_header(header::ETAG, slos::etag(&slo.definition)))
}

pub(super) async fn list(call: ApiCall, params: SloParams) -> ApiResult<SloList> {
    let time_ms = params.time.map_or(call.context.now_ms, |time| time.0);
    count_in_session(
        &call,
        Ok(time_ms),
        |time_ms| longest_window(*time_ms),
        |session, time_ms| {
            Box::pin(async move { Ok(SloList { slos: slos::list(session, *time_ms).await? }) })
        },
    )
    .await
}

pub(super) async fn find(call: ApiCall, params: SloParams) -> ApiResult<Slo> {
    let time_ms = params.time.map_or(call.context.now_ms, |time| time.0);
    let query = async {
        let session = start_session(&call.proxy, &call.context)?;
        let range = longest_window(time_ms);
        if let Some(warning) =
            call.proxy.sampling_warning(&call.context, CountSource::SpanMetrics, range).await
        {
            session.warn(warning);
        }
        let slo = slos::find(&session, &call.name, time_ms).await?;
        reply_with_etag(&slo, session, &call)
    };
    call.proxy.observe("correlation", query).await
}

pub(super) async fn put(call: ApiCall, (): (), body: Body) -> ApiResult<Slo> {
    let precondition = call.creation_precondition()?;
    let change = async {
        let definition = slos::parse_definition(&call.name, &read_small_body(&call.headers, body).await?)?;
        let session = start_session(&call.proxy, &call.context)?;
        let slo = slos::put(&session, &call.name, definition, &precondition, call.context.now_ms).await?;
        reply_with_etag(&slo, session, &call)
    };
    call.proxy.observe("correlation", change).await
}

pub(super) async fn delete(call: ApiCall, (): ()) -> ApiResult<Slo> {
    let request = Ok((call.name.clone(), call.context.precondition.clone()));
    run_in_session(&call, request, |session, (name, precondition)| {
        Box::pin(slos::delete(session, name, precondition))
    })
    .await
}
