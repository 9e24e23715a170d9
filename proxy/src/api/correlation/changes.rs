//! `/api/v1/changes` lists and records changes, and `/api/v1/changes/verdict` rates a deployment.

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequest, Request, State};
use axum::http::header;
use axum::response::Response;
use serde_json::Value;
use tricord_api::parameters::Parameters;
use tricord_api::types::changes::{ChangesParams, ChangesReport, NewChangeParams};
use tricord_api::types::verdict::{VerdictParams, VerdictReport};
use tricord_correlation::Period;
use tricord_correlation::changes::{self, ChangesRequest, NewChange};
use tricord_correlation::verdict::{self, VerdictRequest};
use tricord_engine::Error;

use super::request::{
    count_in_session, reply, require_service, resolve_limit, resolve_range, run_in_session, start_session,
};
use crate::api::context::RequestContext;
use crate::api::params::RequestParams;
use crate::api::reply::{ErrorReply, JsonReply, error_response};
use crate::api::typed_handler::{ApiCall, ApiResult, invalid_parameter};
use crate::state::Proxy;

const DEFAULT_RANGE_MS: i64 = 24 * 3_600_000;
const DEFAULT_WINDOW_MS: i64 = 5 * 60_000;
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: u64 = 10_000;
const MAX_JSON_BYTES: usize = 64 << 10;

fn parse_list_request(params: ChangesParams, now_ms: i64) -> Result<ChangesRequest, Error> {
    Ok(ChangesRequest {
        service: params.service.into(),
        kind: params.kind,
        limit: resolve_limit(params.limit, DEFAULT_LIMIT, MAX_LIMIT)?,
        period: resolve_range(params.start, params.end, DEFAULT_RANGE_MS, now_ms)?,
    })
}

pub(super) async fn list_changes(call: ApiCall, params: ChangesParams) -> ApiResult<ChangesReport> {
    let request = parse_list_request(params, call.context.now_ms);
    run_in_session(&call, request, |session, request| Box::pin(changes::find_changes(session, request))).await
}

/// The context of a request whose parameters are either a form or a JSON object.
pub(super) struct FormOrJsonContext(RequestContext);

async fn parse_json_body(body: Body) -> Result<Vec<(String, String)>, Error> {
    let invalid = |reason: String| Error::BadData(format!("invalid JSON body: {reason}"));
    let body = to_bytes(body, MAX_JSON_BYTES).await.map_err(|error| invalid(error.to_string()))?;
    let object: BTreeMap<String, Value> =
        serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()))?;
    let mut params = Vec::new();
    for (name, value) in object {
        match value {
            Value::Null => {}
            Value::String(text) => params.push((name, text)),
            Value::Number(number) => params.push((name, number.to_string())),
            _ => return Err(invalid(format!("field {name:?} must be a string"))),
        }
    }
    Ok(params)
}

impl FromRequest<Proxy> for FormOrJsonContext {
    type Rejection = Response;

    async fn from_request(request: Request, proxy: &Proxy) -> Result<Self, Response> {
        let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let is_json =
            content_type.is_some_and(|text| text.to_ascii_lowercase().starts_with("application/json"));
        if !is_json {
            return RequestContext::from_request(request, proxy).await.map(Self);
        }
        let (parts, body) = request.into_parts();
        let fields = parse_json_body(body).await.map_err(|error| error_response(&error))?;
        let params = RequestParams::with_form(fields, parts.uri.query().unwrap_or_default().as_bytes());
        let context = RequestContext::from_request(Request::from_parts(parts, Body::empty()), proxy).await?;
        Ok(Self(RequestContext { params, ..context }))
    }
}

fn parse_new_change(params: &RequestParams) -> Result<NewChange, Error> {
    // A misspelled field would otherwise record an incomplete change.
    let fields: Vec<&str> = NewChangeParams::specs().iter().map(|spec| spec.name).collect();
    let is_known = |name: &&str| fields.contains(name) || ["partial_response", "clusters"].contains(name);
    if let Some(name) = params.names().find(|name| !is_known(name)) {
        return Err(Error::BadData(format!("unknown field {name:?}; use {}", fields.join(", "))));
    }

    let (change, _) = NewChangeParams::from_pairs(params.as_slice()).map_err(invalid_parameter)?;
    let NewChangeParams { service, time, kind, version, revision, description } = change;
    let time_ms = time.map(|time| time.0);
    Ok(NewChange { service: require_service(service)?, time_ms, kind, version, revision, description })
}

/// Records a change. It is not a typed handler, because its parameters may also be a JSON object.
pub(super) async fn record_change(
    State(proxy): State<Proxy>,
    FormOrJsonContext(context): FormOrJsonContext,
) -> Result<JsonReply, ErrorReply> {
    let write = async {
        let request = parse_new_change(&context.params)?;
        let session = start_session(&proxy, &context)?;
        let change = changes::record_change(&session, &request, context.now_ms).await?;
        reply(&change, session, &context)
    };
    Ok(proxy.observe("correlation", write).await?)
}

pub(super) async fn rate_deployment(call: ApiCall, params: VerdictParams) -> ApiResult<VerdictReport> {
    let request = require_service(params.service).map(|service| VerdictRequest {
        service,
        version: params.version,
        time_ms: params.time.map(|time| time.0),
        window_ms: params.window.map_or(DEFAULT_WINDOW_MS, |window| window.0),
        now_ms: call.context.now_ms,
        definitions: call.proxy.entity_definitions(),
    });
    let range = |request: &VerdictRequest| {
        let time_ms = request.time_ms.unwrap_or(request.now_ms);
        Period {
            start_ms: time_ms.saturating_sub(DEFAULT_RANGE_MS),
            end_ms: time_ms.saturating_add(request.window_ms),
        }
    };
    count_in_session(&call, request, range, |session, request| {
        Box::pin(verdict::rate_deployment(session, request))
    })
    .await
}
