//! Responses for unknown paths and unsupported methods.

use axum::extract::OriginalUri;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use tricord_proxy_engine::Error;

use super::reply::error_response;

/// Responds to an unknown path. The body is JSON because Grafana reports any other format as a parse error.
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
    not_found_response(format!("unknown path {path}{hint}"))
}

/// Returns a 404 response with `message`.
#[must_use]
pub fn not_found_response(message: String) -> Response {
    error_response(&Error::NotFound(message))
}

/// Responds to an unsupported method on a known path.
pub async fn method_not_allowed(method: Method, OriginalUri(uri): OriginalUri) -> Response {
    let message = format!(
        "{} does not support method {method}; see the Allow header for the supported methods",
        uri.path()
    );
    let mut response = error_response(&Error::BadData(message));
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response
}

/// Returns a suffix for a 404 message if the path ends like an OTLP path, otherwise an empty string. OTLP
/// exporters append a path such as `/v1/traces` to the configured URL, and a user may have configured the URL
/// of another protocol by mistake.
pub(super) fn otlp_hint(path: &str) -> &'static str {
    if ["/v1/metrics", "/v1/traces", "/v1/logs"].iter().any(|suffix| path.ends_with(*suffix)) {
        "; to send OTLP, use /v1/metrics, /v1/traces and /v1/logs on an ingester, without a prefix"
    } else {
        ""
    }
}
