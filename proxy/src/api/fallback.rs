//! Responses for unknown paths.

use axum::extract::OriginalUri;
use axum::response::Response;
use tricord_engine::Error;

use super::reply::error_response;
use super::{jaeger, loki, tempo};

/// Responds to an unknown path, in the error format of its API. The default is JSON, because Grafana reports any
/// other format as a parse error.
pub async fn not_found(OriginalUri(uri): OriginalUri) -> Response {
    let path = uri.path();
    // If the path looks like a write endpoint, the client has either reached a process without an ingester or
    // used another product's write path.
    let hint = match path.trim_end_matches('/').rsplit('/').next() {
        Some("write" | "push" | "receive") => {
            "; to send remote write requests, use /api/v1/write on an ingester or on a process with all \
             roles"
        }
        _ => otlp_hint(path),
    };

    let error = |hint: &str| Error::NotFound(format!("unknown path {path}{hint}"));
    match path.split('/').find(|segment| !segment.is_empty()) {
        Some("loki") => loki::render_error(error(otlp_hint(path))),
        Some("tempo") => tempo::render_error(error("")),
        Some("jaeger") => jaeger::render_error(error("")),
        _ => error_response(&error(hint)),
    }
}

/// Returns a 404 response with `message`.
#[must_use]
pub fn not_found_response(message: String) -> Response {
    error_response(&Error::NotFound(message))
}

/// Returns a suffix for a 404 message if the path ends like an OTLP path, otherwise an empty string. OTLP
/// exporters append a path such as `/v1/traces` to the configured URL, and a user may have configured the URL
/// of another protocol by mistake.
fn otlp_hint(path: &str) -> &'static str {
    if ["/v1/metrics", "/v1/traces", "/v1/logs"].iter().any(|suffix| path.ends_with(*suffix)) {
        "; to send OTLP, use /v1/metrics, /v1/traces and /v1/logs on an ingester, without a prefix"
    } else {
        ""
    }
}
