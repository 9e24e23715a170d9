//! `GET /api/v1/resources`, `/api/v1/services` and `/api/v1/service_map`: views of the resource catalog.

use axum::extract::State;
use tricord_correlation::services::{self, CatalogRequest};
use tricord_correlation::{Period, ServiceId};
use tricord_proxy_engine::Error;

use super::request::{reply, start_session};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::state::Proxy;

const DEFAULT_WINDOW_MS: i64 = 3_600_000;
const DEFAULT_LIMIT: usize = 10_000;

pub(super) async fn list_resources(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let (request, session) = (parse_request(&context)?, start_session(&proxy, &context)?);
        let resources = services::list_resources(&session, &request).await?;
        reply(&resources, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}

pub(super) async fn list_services(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let (request, session) = (parse_request(&context)?, start_session(&proxy, &context)?);
        let services = services::list_services(&session, &request).await?;
        reply(&services, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}

pub(super) async fn build_service_map(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let (request, session) = (parse_request(&context)?, start_session(&proxy, &context)?);
        let map = services::build_service_map(&session, &request).await?;
        reply(&map, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}

fn parse_request(context: &RequestContext) -> Result<CatalogRequest, Error> {
    let params = &context.params;
    let [name, namespace, environment] =
        ["service", "namespace", "environment"].map(|name| params.get(name).to_owned());
    // Roll-ups can serve a window only if its bounds are whole seconds.
    let next_second_ms = (context.now_ms / 1000 + 1) * 1000;
    let end_ms = params.time("end")?.or(params.time("time")?).unwrap_or(next_second_ms);
    let start_ms = match (params.time("start")?, params.duration("window")?) {
        (Some(_), Some(_)) => return Err(Error::BadData("set start or window, but not both".to_owned())),
        (Some(start_ms), None) => start_ms,
        (None, window_ms) => end_ms.saturating_sub(window_ms.unwrap_or(DEFAULT_WINDOW_MS)),
    };
    let limit = match params.count("limit")? {
        0 => DEFAULT_LIMIT,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let window = Period::new("window", start_ms, end_ms)?;
    Ok(CatalogRequest { filter: ServiceId { environment, namespace, name }, window, limit })
}
