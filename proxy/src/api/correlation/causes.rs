//! `GET /api/v1/causes`: ranks the likely causes of a problem in a service.

use axum::extract::State;
use tricord_correlation::causes::{self, CausesRequest};

use super::request::{parse_baseline, parse_service, parse_window, reply, start_session};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::state::Proxy;

pub(super) async fn find_causes(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let request = CausesRequest {
            service: parse_service(&context)?,
            window: parse_window(&context)?,
            baseline: parse_baseline(&context)?,
            now_ms: context.now_ms,
        };
        let session = start_session(&proxy, &context)?;
        let report = causes::find_causes(&session, &request).await?;
        reply(&report, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}
