//! `GET /api/v1/resources`, `/api/v1/services`, `/api/v1/service_map` and `/api/v1/entities`: views of the resource catalog.

use tricord_api::types::catalog::{CatalogParams, ResourceList, ServiceList, ServiceMap};
use tricord_api::types::entities::{EntitiesParams, EntityKind, EntityList};
use tricord_correlation::entities::{self, EntitiesRequest};
use tricord_correlation::services::{self, CatalogRequest, ServicesRequest};
use tricord_correlation::{CorrelationSession, Period};
use tricord_engine::Error;
use tricord_incidents::incidents::list_involved_services;

use super::request::{count_in_session, resolve_limit, run_in_session};
use crate::api::typed_handler::{ApiCall, ApiResult};

const DEFAULT_WINDOW_MS: i64 = 3_600_000;
const DEFAULT_LIMIT: usize = 10_000;

pub(super) async fn list_resources(call: ApiCall, params: CatalogParams) -> ApiResult<ResourceList> {
    let request = parse_request(params, call.context.now_ms);
    run_in_session(&call, request, |session, request| Box::pin(services::list_resources(session, request)))
        .await
}

pub(super) async fn list_services(call: ApiCall, params: CatalogParams) -> ApiResult<ServiceList> {
    let request = parse_services_request(&call, params);
    count_in_session(
        &call,
        request,
        |request| request.catalog.window,
        |session, request| {
            Box::pin(
                async move { services::list_services(session, &add_incidents(session, request).await).await },
            )
        },
    )
    .await
}

pub(super) async fn build_service_map(call: ApiCall, params: CatalogParams) -> ApiResult<ServiceMap> {
    let request = parse_services_request(&call, params);
    count_in_session(
        &call,
        request,
        |request| request.catalog.window,
        |session, request| {
            Box::pin(async move {
                services::build_service_map(session, &add_incidents(session, request).await).await
            })
        },
    )
    .await
}

fn parse_services_request(call: &ApiCall, params: CatalogParams) -> Result<ServicesRequest, Error> {
    Ok(ServicesRequest {
        incident_services: params.health.unwrap_or(false).then(Vec::new),
        catalog: parse_request(params, call.context.now_ms)?,
        definitions: call.proxy.entity_definitions(),
    })
}

async fn add_incidents(session: &CorrelationSession<'_>, request: &ServicesRequest) -> ServicesRequest {
    let mut request = request.clone();
    if let Some(services) = &mut request.incident_services {
        *services = list_involved_services(session, request.catalog.window).await;
    }
    request
}

pub(super) fn parse_kind(kind: String) -> Result<Option<EntityKind>, Error> {
    let parsed = (!kind.is_empty()).then(|| serde_json::from_value(kind.into())).transpose();
    parsed.map_err(|error| Error::invalid_parameter("kind", error.to_string()))
}

pub(super) async fn list_entities(call: ApiCall, params: EntitiesParams) -> ApiResult<EntityList> {
    let EntitiesParams { service, kind, start, end, time, window, limit } = params;
    let catalog = parse_request(
        CatalogParams { service, start, end, time, window, limit, health: None },
        call.context.now_ms,
    );
    let request = catalog.and_then(|catalog| {
        Ok(EntitiesRequest { catalog, kind: parse_kind(kind)?, definitions: call.proxy.entity_definitions() })
    });
    count_in_session(
        &call,
        request,
        |request| request.catalog.window,
        |session, request| Box::pin(entities::list_entities(session, request)),
    )
    .await
}

fn parse_request(params: CatalogParams, now_ms: i64) -> Result<CatalogRequest, Error> {
    // Roll-ups can serve a window only if its bounds are whole seconds.
    let next_second_ms = (now_ms / 1000 + 1) * 1000;
    let end_ms = params.end.or(params.time).map_or(next_second_ms, |end| end.0);
    let start_ms = match (params.start, params.window) {
        (Some(_), Some(_)) => return Err(Error::BadData("set start or window, but not both".to_owned())),
        (Some(start), None) => start.0,
        (None, window) => end_ms.saturating_sub(window.map_or(DEFAULT_WINDOW_MS, |window| window.0)),
    };

    Ok(CatalogRequest {
        filter: params.service.into(),
        window: Period::new("window", start_ms, end_ms)?,
        limit: resolve_limit(params.limit, DEFAULT_LIMIT, u64::MAX)?,
    })
}
