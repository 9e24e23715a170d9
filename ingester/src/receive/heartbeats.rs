//! `/api/v1/heartbeats/NAME`. Proxies list the heartbeats, and turn them into incidents.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Query, Request};
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tricord_api::ApiError;
use tricord_api::parameters::{ParameterPair, Parameters};
use tricord_api::types::heartbeats::HeartbeatParams;
use tricord_model::time_units::DAY_MS;

use super::{RequestMetricsGuard, api_response, body, tenant_from_headers};
use crate::error::Error;
use crate::pushed::heartbeat::record_run;
use crate::pushed::{GroupStore, heartbeat_key};

const MAX_NAME_BYTES: usize = 200;
const MAX_BODY_BYTES: usize = 4 << 10;
const PERIOD_RANGE_MS: RangeInclusive<i64> = 1_000..=730 * DAY_MS;
const GRACE_RANGE_MS: RangeInclusive<i64> = 0..=730 * DAY_MS;

/// A tenth of the period covers the 25 hours between two daily runs when daylight saving time ends.
fn default_grace_ms(period_ms: i64) -> i64 {
    (period_ms / 10).clamp(60_000, DAY_MS)
}

/// Records a run (`POST`), or deletes a heartbeat.
pub(super) async fn change(groups: Arc<GroupStore>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&groups.ingester, "heartbeat");
    metrics_guard.record_response(api_response(apply(&groups, request).await))
}

async fn apply(groups: &GroupStore, request: Request) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    let tenant = tenant_from_headers(&parts.headers)?;
    let name = parse_name(&parts.uri)?;

    if parts.method == Method::DELETE {
        if !groups.update(&tenant, &heartbeat_key(&name), |_, _| Ok(None)).await? {
            let message = "the heartbeat does not exist; GET /api/v1/heartbeats lists the heartbeats";
            return Ok(ApiError::new(StatusCode::NOT_FOUND, message).into_response());
        }
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    let (body, _reservation) = body::receive(&groups.ingester, body).await?;
    let params = parse_params(&parts.uri, &body)?;

    let period_ms = params.period.map(|period| period.0);
    let grace_ms = params.grace.map(|grace| grace.0).or(period_ms.map(default_grace_ms));
    record_run(groups, &tenant, &name, params.exit_code.unwrap_or(0), [period_ms, grace_ms]).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn parse_name(uri: &Uri) -> Result<String, Error> {
    let name = percent_decode_str(uri.path().rsplit('/').next().unwrap_or_default()).decode_utf8();
    let is_valid = |name: &String| {
        !name.trim().is_empty() && name.len() <= MAX_NAME_BYTES && !name.contains(char::is_control)
    };

    name.ok().map(String::from).filter(is_valid).ok_or_else(|| {
        Error::Invalid(format!("the name must have 1 to {MAX_NAME_BYTES} bytes and no control characters"))
    })
}

fn parse_query(uri: &Uri) -> Option<Vec<ParameterPair>> {
    Query::try_from_uri(uri).ok().map(|Query(pairs)| pairs)
}

/// Parses a form or a JSON object. It ignores the content type, because curl declares both as a form.
fn parse_body(body: &[u8]) -> Option<Vec<ParameterPair>> {
    if body.len() > MAX_BODY_BYTES {
        return None;
    }

    let text = str::from_utf8(body).ok()?.trim();
    if !text.starts_with('{') {
        return parse_query(&format!("/?{text}").parse().ok()?);
    }

    let fields: BTreeMap<String, Value> = serde_json::from_str(text).ok()?;
    let pairs = fields.into_iter().filter_map(|(name, value)| match value {
        Value::Null => None,
        Value::String(text) => Some((name, text)),
        other => Some((name, other.to_string())),
    });
    Some(pairs.collect())
}

fn parse_params(uri: &Uri, body: &[u8]) -> Result<HeartbeatParams, Error> {
    let (Some(mut pairs), Some(body_pairs)) = (parse_query(uri), parse_body(body)) else {
        return Err(Error::Invalid(format!(
            "send the parameters in the URL, or as a form or JSON object of up to {MAX_BODY_BYTES} bytes"
        )));
    };
    pairs.extend(body_pairs);

    // An exit code under a misspelled name must not count as a success.
    let (params, unknown) =
        HeartbeatParams::from_pairs(&pairs).map_err(|error| Error::Invalid(error.to_string()))?;

    let problem = if unknown.is_some() {
        "unknown parameter; use period, grace and exit_code"
    } else if params.period.is_some_and(|period| !PERIOD_RANGE_MS.contains(&period.0)) {
        "period must be between 1s and 2y"
    } else if params.grace.is_some_and(|grace| !GRACE_RANGE_MS.contains(&grace.0)) {
        "grace must be between 0s and 2y"
    } else {
        return Ok(params);
    };
    Err(Error::Invalid(problem.to_owned()))
}
