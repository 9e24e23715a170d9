//! Responses for unknown paths and unsupported methods.

use axum::extract::OriginalUri;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use tricord_proxy_engine::Error;

use super::reply::respond;

/// Responds to an unknown path. The body is JSON because Grafana reports any other format as a parse error.
pub async fn not_found(OriginalUri(uri): OriginalUri) -> Response {
    let path = uri.path();
    // A write request has either reached the wrong process or uses another product's path.
    let meant = match path.trim_end_matches('/').rsplit('/').next() {
        Some("write" | "push" | "receive") => {
            " here: remote write goes to /api/v1/write of an ingester, or of a process with all roles"
        }
        _ => otlp_hint(path),
    };
    missing(format!("there is no {path}{meant}"))
}

/// Returns a 404 response with `message`.
#[must_use]
pub fn missing(text: String) -> Response {
    respond(&Error::NotFound(text))
}

/// Responds to an unsupported method on a known path.
pub(super) async fn wrong_method(method: Method, OriginalUri(uri): OriginalUri) -> Response {
    let text = format!("{} does not take {method}; the header Allow names what it takes", uri.path());
    let mut response = respond(&Error::BadData(text));
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response
}

/// Returns a suffix for a 404 message if the path ends like an OTLP path, otherwise an empty string. OTLP
/// exporters append their path to the configured endpoint, which may be that of another protocol.
pub(super) fn otlp_hint(path: &str) -> &'static str {
    if ["/v1/metrics", "/v1/traces", "/v1/logs"].iter().any(|suffix| path.ends_with(*suffix)) {
        "; to send OTLP, use /v1/metrics, /v1/traces and /v1/logs on an ingester, without a prefix"
    } else {
        ""
    }
}
