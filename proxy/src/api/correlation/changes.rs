//! `/api/v1/changes` lists and records changes, and `/api/v1/changes/verdict` rates a deployment.

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequest, Request, State};
use axum::http::header;
use axum::response::Response;
use serde_json::Value;
use tricord_correlation::changes::{self, ChangesRequest, NewChange};
use tricord_correlation::verdict::{self, VerdictRequest};
use tricord_correlation::{Period, ServiceId};
use tricord_proxy_engine::Error;

use super::request::{parse_service, reply, start_session};
use crate::api::context::RequestContext;
use crate::api::params::RequestParams;
use crate::api::reply::{ErrorReply, JsonReply, error_response};
use crate::state::Proxy;

const DEFAULT_RANGE_MS: i64 = 24 * 3_600_000;
const DEFAULT_WINDOW_MS: i64 = 5 * 60_000;
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: u64 = 10_000;
const MAX_JSON_BYTES: usize = 64 << 10;
const CHANGE_FIELDS: [&str; 8] =
    ["service", "namespace", "environment", "time", "kind", "version", "revision", "description"];

fn parse_list_request(context: &RequestContext) -> Result<ChangesRequest, Error> {
    let params = &context.params;
    let limit = match params.count("limit")? {
        0 => DEFAULT_LIMIT,
        limit @ 1..=MAX_LIMIT => limit as usize,
        limit => {
            return Err(Error::invalid_parameter(
                "limit",
                format!("{limit} exceeds the maximum of {MAX_LIMIT}"),
            ));
        }
    };
    let [name, namespace, environment, kind] =
        ["service", "namespace", "environment", "kind"].map(|name| params.get(name).to_owned());
    let end_ms = params.time("end")?.unwrap_or(context.now_ms);
    let start_ms = params.time("start")?.unwrap_or(end_ms.saturating_sub(DEFAULT_RANGE_MS));
    let period = Period::new("time range", start_ms, end_ms)?;
    Ok(ChangesRequest { service: ServiceId { environment, namespace, name }, kind, period, limit })
}

pub(super) async fn list_changes(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let request = parse_list_request(&context)?;
        let session = start_session(&proxy, &context)?;
        let report = changes::find_changes(&session, &request).await?;
        reply(&report, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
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

pub(super) async fn record_change(
    State(proxy): State<Proxy>,
    FormOrJsonContext(context): FormOrJsonContext,
) -> Result<JsonReply, ErrorReply> {
    let write = async {
        // A misspelled field would otherwise record an incomplete change.
        let is_known =
            |name: &&str| CHANGE_FIELDS.contains(name) || ["partial_response", "clusters"].contains(name);
        if let Some(name) = context.params.names().find(|name| !is_known(name)) {
            return Err(Error::BadData(format!("unknown field {name:?}; use {}", CHANGE_FIELDS.join(", "))));
        }
        let [kind, version, revision, description] =
            ["kind", "version", "revision", "description"].map(|name| context.params.get(name).to_owned());
        let (service, time_ms) = (parse_service(&context)?, context.params.time("time")?);
        let request = NewChange { service, time_ms, kind, version, revision, description };
        let session = start_session(&proxy, &context)?;
        let change = changes::record_change(&session, &request, context.now_ms).await?;
        reply(&change, session, &context)
    };
    Ok(proxy.observe("correlation", write).await?)
}

pub(super) async fn rate_deployment(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let request = VerdictRequest {
            service: parse_service(&context)?,
            version: context.params.get("version").to_owned(),
            time_ms: context.params.time("time")?,
            window_ms: context.params.duration("window")?.unwrap_or(DEFAULT_WINDOW_MS),
            now_ms: context.now_ms,
        };
        let session = start_session(&proxy, &context)?;
        let report = verdict::rate_deployment(&session, &request).await?;
        reply(&report, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}
