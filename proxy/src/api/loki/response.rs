//! Responses in Loki's formats: data with warnings about missing shards, and errors as plain text.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::{Error, ErrorKind};
use tricord_logql::ParseError;

use crate::api::reply::error_response_with_body;
use crate::api::response::ApiResponse;
use crate::render::SuccessEnvelope;
use crate::response_body::{BodyWriter, bytes_writer, chain};

/// Returns a response with `status`, `data` and, if shards are missing, `warnings`.
pub(super) fn data_response(executor: LogQueryExecutor<'_>, data: BodyWriter) -> ApiResponse {
    let envelope =
        SuccessEnvelope { warnings: executor.warning().into_iter().collect(), ..SuccessEnvelope::default() };
    let body =
        chain(bytes_writer(SuccessEnvelope::PREFIX.to_vec()), chain(data, bytes_writer(envelope.suffix())));
    finish_response(executor, ApiResponse::streamed("application/json", body))
}

/// Returns a JSON object without an envelope, and adds `warnings` to it if shards are missing.
pub(super) fn object_response(executor: LogQueryExecutor<'_>, mut object: serde_json::Value) -> ApiResponse {
    if let Some(warning) = executor.warning() {
        object["warnings"] = serde_json::json!([warning]);
    }
    finish_response(executor, ApiResponse::json(&object))
}

/// Reports the missing shards in `response`, and holds the query's resources until the response has been
/// sent.
pub(super) fn finish_response(executor: LogQueryExecutor<'_>, response: ApiResponse) -> ApiResponse {
    let (missing, resources) = executor.finish();
    response.with_missing_shards(missing).with_resources(resources)
}

/// An error that is rendered as plain text, with Loki's status codes.
pub(super) struct LokiError(Error);

impl From<Error> for LokiError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl From<ParseError> for LokiError {
    fn from(error: ParseError) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for LokiError {
    fn into_response(self) -> Response {
        let mut response = error_response_with_body(&self.0, |_| self.0.to_string());
        *response.status_mut() = match (&self.0, self.0.kind()) {
            (Error::Overloaded { .. }, _) => StatusCode::TOO_MANY_REQUESTS,
            (Error::LogqlMatching(_), _) => StatusCode::INTERNAL_SERVER_ERROR,
            (_, ErrorKind::Timeout) => StatusCode::GATEWAY_TIMEOUT,
            _ => response.status(),
        };
        response
    }
}
