//! Wraps data and errors in the response envelope of Jaeger's JSON API.

use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::scatter::{MissingShard, missing_text};

use super::convert::Trace;
use crate::api::reply::respond_trace;
use crate::api::response::ApiResponse;
use crate::outgoing::{Parts, chain, lists, whole};

/// An error that is rendered in Jaeger's envelope.
pub(super) struct Failure(pub(super) Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        respond_trace(&self.0, |status| {
            ApiResponse::json(&json!({
                "data": null, "total": 0, "limit": 0, "offset": 0,
                "errors": [{ "code": status.as_u16(), "msg": self.0.to_string() }],
            }))
        })
    }
}

/// Wraps `data` in Jaeger's envelope. Missing shards are reported in its `errors` field.
pub(super) fn enveloped(data: &[Value], limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let text = Value::from(data).to_string().into_bytes();
    in_envelope(whole(text), data.len(), limit, missing)
}

/// Like [`list_response`], but for traces, which are rendered while the response is sent.
pub(super) fn enveloped_traces(traces: Vec<Trace>, limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let total = traces.len();
    in_envelope(lists(traces.into_iter().map(Trace::into_parts).collect()), total, limit, missing)
}

fn in_envelope(data: Parts, total: usize, limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let errors = match missing.is_empty() {
        true => Value::Null,
        false => json!([{ "code": 503, "msg": missing_text(&missing) }]),
    };
    let end = format!(",\"total\":{total},\"limit\":{limit},\"offset\":0,\"errors\":{errors}}}");
    let text = chain(whole(b"{\"data\":".to_vec()), chain(data, whole(end.into_bytes())));
    ApiResponse::parts("application/json", text).with_missing_shards(missing)
}
