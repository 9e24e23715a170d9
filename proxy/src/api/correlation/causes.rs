//! `GET /api/v1/causes`: ranks the likely causes of a problem in a service.

use axum::extract::State;
use tricord_correlation::Period;
use tricord_correlation::causes::{self, CausesRequest};

use super::request::{parse_baseline, parse_service, reply, start_session};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::state::Proxy;

const DEFAULT_WINDOW_MS: i64 = 5 * 60_000;

pub(super) async fn find_causes(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let end_ms = context.params.time("time")?.unwrap_or(context.now_ms);
        let window_ms = context.params.duration("window")?.unwrap_or(DEFAULT_WINDOW_MS);
        let request = CausesRequest {
            service: parse_service(&context)?,
            window: Period::new("window", end_ms.saturating_sub(window_ms), end_ms)?,
            baseline: parse_baseline(&context)?,
            now_ms: context.now_ms,
        };
        let session = start_session(&proxy, &context)?;
        let report = causes::find_causes(&session, &request).await?;
        reply(&report, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}
