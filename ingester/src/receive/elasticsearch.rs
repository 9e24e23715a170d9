//! The subset of the Elasticsearch API that log shippers use, served under `/elasticsearch`.
//!
//! Besides sending bulk requests, shippers check the server's version and license and install templates at
//! startup. These requests get stub responses that let the shipper continue. Tricord needs none of that
//! configuration and does not store it.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use serde_json::json;

use super::otlp::parse_content_encoding;
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, body, error_response, header_value, logs, tenant_from_headers};
use crate::decode::logs::bulk::{FieldMapping, ItemResults, decode};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::route::RecordIdentity;

/// Path prefix of all Elasticsearch routes.
const PREFIX: &str = "/elasticsearch";
/// The Elasticsearch version that Tricord reports by default.
const VERSION: &str = "8.17.0";

pub(super) async fn serve(ingester: Arc<Ingester>, request: Request) -> Response {
    let path = request.uri().path().trim_start_matches(PREFIX).trim_matches('/').to_owned();
    let mut response = match path.rsplit('/').next() {
        Some("_bulk") if matches!(*request.method(), Method::POST | Method::PUT) => {
            handle_bulk(&ingester, request).await
        }
        _ => stub_response(&path, &request),
    };
    response.headers_mut().insert("x-elastic-product", HeaderValue::from_static("Elasticsearch"));
    response
}

/// Responds to any request other than a bulk request.
fn stub_response(path: &str, request: &Request) -> Response {
    let setup_apis =
        ["_index_template", "_template", "_component_template", "_ilm", "_ingest", "_data_stream", "_alias"];
    let first = path.split('/').next().unwrap_or_default();
    let license = json!({"uid": "tricord", "type": "basic", "mode": "basic", "status": "active"});
    let is_index = !path.is_empty() && !path.starts_with('_') && !path.contains('/');

    let response_body = match (request.method(), first) {
        (&Method::GET | &Method::HEAD, "") => server_info(request.headers()),
        (&Method::GET | &Method::HEAD, "_license") => json!({ "license": license }),
        (&Method::GET | &Method::HEAD, "_xpack") => {
            json!({"license": license, "features": {"ilm": {"available": true, "enabled": true}}})
        }
        (&Method::GET | &Method::HEAD, "_cluster") => {
            json!({"cluster_name": "tricord", "status": "green", "timed_out": false, "number_of_nodes": 1})
        }
        (&Method::GET | &Method::HEAD, "_nodes") => json!({"cluster_name": "tricord", "nodes": {}}),
        (&Method::GET | &Method::HEAD, first) if setup_apis.contains(&first) => json!({}),
        (_, first) if setup_apis.contains(&first) => json!({"acknowledged": true}),
        // With ILM, Logstash checks for its rollover alias and creates the first index. It stops its pipeline
        // if that fails.
        (&Method::HEAD | &Method::PUT, _) if is_index => json!({"acknowledged": true}),
        (method, _) => {
            let message =
                format!("unsupported request {method} {PREFIX}/{path}; send logs to POST {PREFIX}/_bulk");
            return elasticsearch_error(StatusCode::NOT_FOUND, &message);
        }
    };

    axum::Json(response_body).into_response()
}

fn elasticsearch_error(status: StatusCode, reason: &str) -> Response {
    let error = json!({"type": "illegal_argument_exception", "reason": reason});
    (status, axum::Json(json!({"error": error, "status": status.as_u16()}))).into_response()
}

/// Returns the response body for `GET /`. Beats reject a server with an older version than theirs, so the
/// response repeats the version in a Beat's `User-Agent`.
fn server_info(headers: &HeaderMap) -> serde_json::Value {
    let beat_version = |agent: &str| {
        let (name, rest) = agent.split_once('/')?;
        let version = rest.split([' ', '-']).next()?;
        let is_version = version.split('.').count() == 3
            && version.split('.').all(|part| part.parse::<u16>().is_ok() && part.len() < 4);
        (name.to_ascii_lowercase().contains("beat") && is_version).then(|| version.to_owned())
    };
    let version = beat_version(header_value(headers, &USER_AGENT)).unwrap_or_else(|| VERSION.to_owned());
    json!({
        "name": "tricord",
        "cluster_name": "tricord",
        "cluster_uuid": "tricord",
        "version": {"number": version, "build_flavor": "default", "build_type": "docker"},
        "tagline": "You Know, for Search",
    })
}

async fn handle_bulk(ingester: &Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(ingester, "elasticsearch");
    let response = match ingest_bulk(&metrics_guard, request).await {
        Ok(response_body) => ([(CONTENT_TYPE, "application/json")], response_body).into_response(),
        Err(error) => error_response(&error, elasticsearch_error(error.http_status(), &error.to_string())),
    };
    metrics_guard.record_response(response)
}

async fn ingest_bulk(metrics_guard: &RequestMetricsGuard<'_>, request: Request) -> Result<String, Error> {
    let ingester = metrics_guard.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let mapping = parse_field_mapping(&parts.uri, &parts.headers);
    let compression = parse_content_encoding(header_value(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let mut reservation = ingester.in_flight.begin();
    let limit = config.max_body_bytes.as_usize();
    let decoded_limit = config.max_decoded_bytes.as_usize();
    let body = body::read(body, limit, config.body_timeout.into(), &mut reservation).await?;
    let estimated_bytes =
        body.len().saturating_mul(if compression == body::ContentEncoding::None { 1 } else { 8 });

    let items = Arc::new(Mutex::new(ItemResults::default()));
    let shared_items = Arc::clone(&items);
    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        let body = body::decompress(compression, body.clone(), limit, reservation)?;
        let size = body.len();
        let text = String::from_utf8_lossy(&body);
        let mut items = ItemResults::default();
        let identity = RecordIdentity::from_body(&body);
        logs::route_records(identity, size, decoded_limit, reservation, routing, |out| {
            decode(&text, &mapping, out, &mut items)
        })?;
        *shared_items.lock() = items;
        Ok(size)
    };

    let outcome = pipeline::write(metrics_guard, &tenant, estimated_bytes, reservation, decode).await?;
    let response_body = items.lock().to_response_body(outcome.rejected.accepted_logs.as_ref());
    Ok(response_body)
}

/// Reads the mapping of document fields from VictoriaLogs-compatible headers and query parameters. Parameters
/// take precedence.
fn parse_field_mapping(uri: &http::Uri, headers: &HeaderMap) -> FieldMapping {
    let mut mapping = FieldMapping::default();
    for (header, parameter) in [
        ("vl-msg-field", "_msg_field"),
        ("vl-time-field", "_time_field"),
        ("vl-stream-fields", "_stream_fields"),
        ("vl-ignore-fields", "ignore_fields"),
    ] {
        if let Some(value) = headers.get(header).and_then(|value| value.to_str().ok()) {
            mapping.set_parameter(parameter, value);
        }
    }

    if let Ok(axum::extract::Query(pairs)) = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(uri)
    {
        for (parameter, value) in pairs {
            // Unknown parameters, such as `filter_path`, are ignored.
            mapping.set_parameter(&parameter, &value);
        }
    }
    mapping
}
