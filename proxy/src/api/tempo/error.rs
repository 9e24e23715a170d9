//! Errors in Tempo's format.

use axum::response::{IntoResponse, Response};
use tricord_engine::Error;

use crate::api::reply::error_response_with_body;

/// An error as a line of plain text, as Tempo returns it.
pub(super) struct TempoError(pub(super) Error);

impl From<Error> for TempoError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for TempoError {
    fn into_response(self) -> Response {
        error_response_with_body(&self.0, |_| self.0.to_string())
    }
}

/// Converts a TraceQL parse error.
pub(super) fn invalid_query(error: tricord_traceql::ParseError) -> Error {
    Error::BadData(format!("invalid TraceQL query: {error}"))
}
