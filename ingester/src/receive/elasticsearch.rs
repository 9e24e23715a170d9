//! The subset of the Elasticsearch API that log shippers use, served under `/elasticsearch`. Writes and health
//! checks are also served without the prefix.
//!
//! Besides sending documents, shippers check the server's version and license and install templates at
//! startup. These requests get stub responses that let the shipper continue. Tricord needs none of that
//! configuration and does not store it. Ingest pipelines are refused, because they would change the documents.

use std::sync::Arc;

use axum::extract::{Query, Request};
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde_json::json;
use tricord_api::routes;
use tricord_auth::RouteAccess;

use super::not_found::not_found;
use super::otlp::parse_content_encoding;
use super::{RequestMetricsGuard, body, error_response, header_value, json_logs};
use crate::decode::logs::bulk::{self, FieldMapping, ItemResults};
use crate::decode::logs::{RecordCollector, json_documents};
use crate::error::Error;
use crate::ingester::Ingester;

/// Path prefix under which all Elasticsearch routes are served.
const PREFIX: &str = "/elasticsearch";
/// The Elasticsearch version that Tricord reports by default.
const VERSION: &str = "8.17.0";

/// A request that stores documents.
#[derive(Debug)]
enum WriteTarget<'a> {
    Bulk { index: &'a str },
    Document { index: &'a str, id: Option<&'a str> },
}

impl<'a> WriteTarget<'a> {
    /// Returns the target of a request, or `None` if it is not a write. `path` excludes the prefix.
    fn parse(method: &Method, path: &'a str) -> Option<Self> {
        // Segments that start with an underscore name other APIs, such as `_search` and `_mapping`.
        let is_name = |segment: &str| !segment.starts_with('_');
        if !matches!(*method, Method::POST | Method::PUT) {
            return None;
        }

        let segments: Vec<&str> = path.split('/').collect();
        match segments[..] {
            [index, .., "_bulk"] => Some(Self::Bulk { index }),
            ["_bulk"] => Some(Self::Bulk { index: "" }),
            [index, "_doc"] => Some(Self::Document { index, id: None }),
            [index, "_doc" | "_create", id] if is_name(id) => Some(Self::Document { index, id: Some(id) }),
            // An OTLP exporter with the wrong endpoint appends a path such as `/v1/logs`.
            ["v1", _] => None,
            // rsyslog names a mapping type, as Elasticsearch required before version 7.
            [index, mapping_type] if is_name(index) && is_name(mapping_type) => {
                Some(Self::Document { index, id: None })
            }
            _ => None,
        }
    }
}

/// Serves a path that may start with an index name. Such a pattern also matches the routes of other roles, such as
/// `/querier.v1.QuerierService/{method}`, for which the authenticator has not required the write permission.
pub(super) async fn serve_unprefixed_write(ingester: Arc<Ingester>, request: Request) -> Response {
    let route = routes::find(request.method(), request.uri().path());
    if route.is_some_and(|route| route.access == RouteAccess::Write) {
        serve(ingester, request).await
    } else {
        not_found(request).await
    }
}

pub(super) async fn serve(ingester: Arc<Ingester>, request: Request) -> Response {
    let path = relative_path(request.uri().path()).to_owned();
    let target = WriteTarget::parse(request.method(), &path);
    let mut response = match target {
        Some(target) => handle_write(&ingester, target, request).await,
        None => handle_setup(&ingester, &path, request).await,
    };
    response.headers_mut().insert("x-elastic-product", HeaderValue::from_static("Elasticsearch"));
    response
}

/// Removes the prefix, if any, and the outer slashes from a path.
fn relative_path(path: &str) -> &str {
    // An index name may start like the prefix.
    let rest = path.strip_prefix(PREFIX).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    rest.unwrap_or(path).trim_matches('/')
}

/// Responds to any request other than a write, and refuses a template or index that selects a pipeline.
async fn handle_setup(ingester: &Ingester, path: &str, request: Request) -> Response {
    let response = stub_response(path, &request);
    if !response.status().is_success() || !matches!(*request.method(), Method::POST | Method::PUT) {
        return response;
    }

    match check_index_settings(ingester, request).await {
        Ok(()) => response,
        Err(error) => failure_response(&error),
    }
}

/// Fails if the body has the setting `index.default_pipeline` or `index.final_pipeline`.
async fn check_index_settings(ingester: &Ingester, request: Request) -> Result<(), Error> {
    let compression = parse_content_encoding(header_value(request.headers(), &CONTENT_ENCODING))?;
    let limit = ingester.config().max_body_bytes.as_usize();
    let (received, mut reservation) = body::receive(ingester, request.into_body()).await?;

    let check = move || -> Result<(), Error> {
        let json = body::decompress(compression, received, limit, &mut reservation)?;
        if selects_pipeline(&String::from_utf8_lossy(&json)) {
            return Err(Error::Invalid(bulk::PIPELINE_REJECTION.to_owned()));
        }
        Ok(())
    };
    tricord_runtime::blocking(check).await
}

/// Searches the text, because a setting's name can be dotted or nested, at a depth that depends on the API.
fn selects_pipeline(json: &str) -> bool {
    let mut after_keys =
        ["default_pipeline\"", "final_pipeline\""].into_iter().flat_map(|key| json.split(key).skip(1));
    after_keys.any(|rest| {
        let value = rest.trim_start().strip_prefix(':').and_then(|rest| rest.trim_start().strip_prefix('"'));
        value.and_then(|value| value.split('"').next()).is_some_and(bulk::is_pipeline)
    })
}

fn stub_response(path: &str, request: &Request) -> Response {
    let setup_apis =
        ["_index_template", "_template", "_component_template", "_ilm", "_data_stream", "_alias"];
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
        (&Method::GET | &Method::HEAD, "_cat") if path == "_cat/health" => {
            json!([{"cluster": "tricord", "status": "green"}])
        }
        (&Method::GET | &Method::HEAD, "_nodes") => json!({"cluster_name": "tricord", "nodes": {}}),
        // Filebeat then tries to install its pipelines, and keeps its events until that succeeds.
        (&Method::GET | &Method::HEAD, "_ingest") => {
            return elasticsearch_error(StatusCode::NOT_FOUND, bulk::PIPELINE_REJECTION);
        }
        (_, "_ingest") => return elasticsearch_error(StatusCode::BAD_REQUEST, bulk::PIPELINE_REJECTION),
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

async fn handle_write(ingester: &Ingester, target: WriteTarget<'_>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(ingester, "elasticsearch");
    let result = match target {
        _ if has_pipeline(request.uri()) => Err(Error::Invalid(bulk::PIPELINE_REJECTION.to_owned())),
        WriteTarget::Bulk { index } => write_bulk(&metrics_guard, index, request).await,
        WriteTarget::Document { index, id } => write_document(&metrics_guard, index, id, request).await,
    };

    metrics_guard.record_response(result.unwrap_or_else(|error| failure_response(&error)))
}

fn failure_response(error: &Error) -> Response {
    error_response(error, elasticsearch_error(error.http_status(), &error.to_string()))
}

fn has_pipeline(uri: &http::Uri) -> bool {
    Query::<Vec<(String, String)>>::try_from_uri(uri)
        .is_ok_and(|pairs| pairs.iter().any(|(name, value)| name == "pipeline" && bulk::is_pipeline(value)))
}

/// Returns the default mapping for a path with the segment `index`.
fn mapping_for_index(index: &str) -> FieldMapping {
    FieldMapping::default().with_index(percent_decode_str(index).decode_utf8_lossy().into_owned())
}

async fn write_bulk(
    metrics_guard: &RequestMetricsGuard<'_>,
    index: &str,
    request: Request,
) -> Result<Response, Error> {
    let items = Arc::new(Mutex::new(ItemResults::default()));
    let shared_items = Arc::clone(&items);
    let decode =
        move |text: &str, mapping: &FieldMapping, out: &mut RecordCollector<'_>| -> Result<(), Error> {
            let mut items = ItemResults::default();
            bulk::decode(text, mapping, out, &mut items)?;
            *shared_items.lock() = items;
            Ok(())
        };

    let outcome = json_logs::write(metrics_guard, request, mapping_for_index(index), None, decode).await?;
    let response_body = items.lock().to_response_body(outcome.rejected.accepted_logs.as_ref());
    Ok(([(CONTENT_TYPE, "application/json")], response_body).into_response())
}

async fn write_document(
    metrics_guard: &RequestMetricsGuard<'_>,
    index: &str,
    id: Option<&str>,
    request: Request,
) -> Result<Response, Error> {
    let id = id.map(str::to_owned);
    let mapping = mapping_for_index(index);
    let outcome =
        json_logs::write(metrics_guard, request, mapping, id.clone(), json_documents::decode_single).await?;
    if outcome.rejected.is_failure() {
        return Err(Error::Invalid(outcome.rejected.reasons.join("; ")));
    }

    // Client libraries require these fields. rsyslog treats a response with a `status` field as a failure.
    let response_body = json!({
        "_index": index,
        "_id": id.unwrap_or_else(|| hex::encode(rand::random::<u64>().to_be_bytes())),
        "_version": 1,
        "result": "created",
        "_shards": {"total": 1, "successful": 1, "failed": 0},
        "_seq_no": 0,
        "_primary_term": 1,
    });
    Ok((StatusCode::CREATED, axum::Json(response_body)).into_response())
}
