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

use super::arrived::{self, Routing};
use super::otlp::otlp_packing;
use super::{Observed, body, failed, header, logs, tenant};
use crate::decode::logs::bulk::{Items, Names, decode};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::route::RecordIdentity;

/// Path prefix of all Elasticsearch routes.
pub(super) const PREFIX: &str = "/elasticsearch";
/// The Elasticsearch version that Tricord reports by default.
const VERSION: &str = "8.17.0";

pub(super) async fn serve(ingester: Arc<Ingester>, request: Request) -> Response {
    let path = request.uri().path().trim_start_matches(PREFIX).trim_matches('/').to_owned();
    let mut response = match path.rsplit('/').next() {
        Some("_bulk") if matches!(*request.method(), Method::POST | Method::PUT) => {
            bulk(&ingester, request).await
        }
        _ => asked(&path, &request),
    };
    response.headers_mut().insert("x-elastic-product", HeaderValue::from_static("Elasticsearch"));
    response
}

/// Responds to any request other than a bulk request.
fn asked(path: &str, request: &Request) -> Response {
    let set_up =
        ["_index_template", "_template", "_component_template", "_ilm", "_ingest", "_data_stream", "_alias"];
    let first = path.split('/').next().unwrap_or_default();
    let license = json!({"uid": "tricord", "type": "basic", "mode": "basic", "status": "active"});
    let is_index = !path.is_empty() && !path.starts_with('_') && !path.contains('/');
    let answer = match (request.method(), first) {
        (&Method::GET | &Method::HEAD, "") => info(request.headers()),
        (&Method::GET | &Method::HEAD, "_license") => json!({ "license": license }),
        (&Method::GET | &Method::HEAD, "_xpack") => {
            json!({"license": license, "features": {"ilm": {"available": true, "enabled": true}}})
        }
        (&Method::GET | &Method::HEAD, "_cluster") => {
            json!({"cluster_name": "tricord", "status": "green", "timed_out": false, "number_of_nodes": 1})
        }
        (&Method::GET | &Method::HEAD, "_nodes") => json!({"cluster_name": "tricord", "nodes": {}}),
        (&Method::GET | &Method::HEAD, first) if set_up.contains(&first) => json!({}),
        (_, first) if set_up.contains(&first) => json!({"acknowledged": true}),
        // With ILM, Logstash checks for its rollover alias and creates the first index. It stops its pipeline
        // if that fails.
        (&Method::HEAD | &Method::PUT, _) if is_index => json!({"acknowledged": true}),
        (method, _) => {
            let text = format!("there is no {method} {PREFIX}/{path} here: logs go to POST {PREFIX}/_bulk");
            return refused(StatusCode::NOT_FOUND, &text);
        }
    };
    axum::Json(answer).into_response()
}

fn refused(status: StatusCode, reason: &str) -> Response {
    let error = json!({"type": "illegal_argument_exception", "reason": reason});
    (status, axum::Json(json!({"error": error, "status": status.as_u16()}))).into_response()
}

/// Returns the response body for `GET /`. Beats reject a server that is older than they are, so they get
/// their own version.
fn info(headers: &HeaderMap) -> serde_json::Value {
    let version = |agent: &str| {
        let (name, behind) = agent.split_once('/')?;
        let version = behind.split([' ', '-']).next()?;
        let is_version = version.split('.').count() == 3
            && version.split('.').all(|part| part.parse::<u16>().is_ok() && part.len() < 4);
        (name.to_ascii_lowercase().contains("beat") && is_version).then(|| version.to_owned())
    };
    let version = version(header(headers, &USER_AGENT)).unwrap_or_else(|| VERSION.to_owned());
    json!({
        "name": "tricord",
        "cluster_name": "tricord",
        "cluster_uuid": "tricord",
        "version": {"number": version, "build_flavor": "default", "build_type": "docker"},
        "tagline": "You Know, for Search",
    })
}

async fn bulk(ingester: &Arc<Ingester>, request: Request) -> Response {
    let observed = Observed::new(ingester, "elasticsearch");
    let response = match received(&observed, request).await {
        Ok(answer) => ([(CONTENT_TYPE, "application/json")], answer).into_response(),
        Err(error) => failed(&error, refused(error.http_status(), &error.to_string())),
    };
    observed.response(response)
}

async fn received(observed: &Observed<'_>, request: Request) -> Result<String, Error> {
    let ingester = observed.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let names = names(&parts.uri, &parts.headers);
    let packing = otlp_packing(header(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant(&parts.headers)?;
    let mut held = ingester.in_flight.begin();
    let (limit, decoded_limit) = (config.max_body_bytes.as_usize(), config.max_decoded_bytes.as_usize());
    let body = body::read(body, limit, config.body_timeout.into(), &mut held).await?;
    let cost = body.len().saturating_mul(if packing == body::Packing::None { 1 } else { 8 });
    let items = Arc::new(Mutex::new(Items::default()));
    let told = Arc::clone(&items);
    let decode = move |held: &mut Held, routing: Routing<'_>| {
        let body = body::unpack(packing, body.clone(), limit, held)?;
        let (size, text, mut items) = (body.len(), String::from_utf8_lossy(&body), Items::default());
        let identity = RecordIdentity::from_body(&body);
        logs::record(identity, size, decoded_limit, held, routing, |out| {
            decode(&text, &names, out, &mut items)
        })?;
        *told.lock() = items;
        Ok(size)
    };
    let outcome = arrived::write(observed, &tenant, cost, held, decode).await?;
    let answer = items.lock().answer(outcome.rejected.accepted_logs.as_ref());
    Ok(answer)
}

/// Reads the mapping of document fields from VictoriaLogs-compatible headers and query parameters. Parameters
/// take precedence.
fn names(uri: &http::Uri, headers: &HeaderMap) -> Names {
    let mut names = Names::default();
    for (header, what) in [
        ("vl-msg-field", "_msg_field"),
        ("vl-time-field", "_time_field"),
        ("vl-stream-fields", "_stream_fields"),
        ("vl-ignore-fields", "ignore_fields"),
    ] {
        if let Some(value) = headers.get(header).and_then(|value| value.to_str().ok()) {
            names.set(what, value);
        }
    }
    if let Ok(axum::extract::Query(pairs)) = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(uri)
    {
        for (what, value) in pairs {
            // Unknown parameters, such as `filter_path`, are ignored.
            names.set(&what, &value);
        }
    }
    names
}
