//! Wraps data and errors in the response envelope of Jaeger's JSON API.

use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_engine::scatter::{MissingShard, describe_missing};

use super::convert::JaegerTrace;
use crate::api::reply::error_response_with_body;
use crate::api::response::ApiResponse;
use crate::response_body::{BodyWriter, bytes_writer, chain, nested_array_writer};

/// An error that is rendered in Jaeger's envelope.
pub(super) struct JaegerError(pub(super) Error);

impl From<Error> for JaegerError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for JaegerError {
    fn into_response(self) -> Response {
        error_response_with_body(&self.0, |status| {
            ApiResponse::json(&json!({
                "data": null, "total": 0, "limit": 0, "offset": 0,
                "errors": [{ "code": status.as_u16(), "msg": self.0.to_string() }],
            }))
        })
    }
}

/// Wraps `data` in Jaeger's envelope. Missing shards are reported in its `errors` field.
pub(super) fn list_response(data: &[Value], limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let body = Value::from(data).to_string().into_bytes();
    wrap_in_envelope(bytes_writer(body), data.len(), limit, missing)
}

/// Like [`list_response`], but for traces, which are rendered while the response is sent.
pub(super) fn traces_response(
    traces: Vec<JaegerTrace>,
    limit: u64,
    missing: Vec<MissingShard>,
) -> ApiResponse {
    let total = traces.len();
    wrap_in_envelope(
        nested_array_writer(traces.into_iter().map(JaegerTrace::into_writer).collect()),
        total,
        limit,
        missing,
    )
}

fn wrap_in_envelope(data: BodyWriter, total: usize, limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let errors = if missing.is_empty() {
        Value::Null
    } else {
        json!([{ "code": 503, "msg": describe_missing(&missing) }])
    };
    let suffix = format!(",\"total\":{total},\"limit\":{limit},\"offset\":0,\"errors\":{errors}}}");
    let body = chain(bytes_writer(b"{\"data\":".to_vec()), chain(data, bytes_writer(suffix.into_bytes())));
    ApiResponse::streamed("application/json", body).with_missing_shards(missing)
}
