//! Errors in Tempo's format.

use axum::response::{IntoResponse, Response};
use tricord_proxy_engine::Error;

use crate::api::reply::respond_trace;

/// An error as a line of plain text, as Tempo returns it.
pub(super) struct Failure(pub(super) Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        respond_trace(&self.0, |_| self.0.to_string())
    }
}

/// Converts a TraceQL parse error.
pub(super) fn wrong_query(error: tricord_traceql::ParseError) -> Error {
    Error::BadData(format!("invalid TraceQL query: {error}"))
}
