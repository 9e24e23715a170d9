//! `GET /api/v1/impact`: counts the requests that depend on a service.

use axum::extract::State;
use tricord_correlation::impact::{self, ImpactRequest};
use tricord_proxy_engine::Error;

use super::request::{parse_service, parse_window, reply, start_session};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::state::Proxy;

pub(super) async fn find_impact(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let request = ImpactRequest {
            service: parse_service(&context)?,
            window: parse_window(&context)?,
            failed_only: parse_failed(&context)?,
            attributes: context.params.all("by").map(str::to_owned).collect(),
        };
        let session = start_session(&proxy, &context)?;
        let report = impact::find_impact(&session, &request).await?;
        reply(&report, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}

fn parse_failed(context: &RequestContext) -> Result<bool, Error> {
    match context.params.get("failed") {
        "" | "false" => Ok(false),
        "true" => Ok(true),
        other => Err(Error::invalid_parameter("failed", format!("expected true or false, got {other:?}"))),
    }
}
