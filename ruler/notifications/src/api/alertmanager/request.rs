//! The `filter` parameter and the error responses of Alertmanager's API.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_alert_routing::LabelMatcher;
use tricord_api::ApiError;
use tricord_model::with_regex_budget;

use crate::api::context::RequestContext;
use crate::error::Error;

/// The codes with which Alertmanager reports violations of its OpenAPI schema.
#[derive(Clone, Copy)]
pub(super) enum SchemaViolation {
    InvalidType = 601,
    MissingField = 602,
    TooFewItems = 612,
}

/// An error response. As in Alertmanager, the body is `{code, message}` if the request does not follow the
/// schema, and otherwise a JSON string.
pub(super) struct AlertmanagerError(StatusCode, Value);

impl AlertmanagerError {
    pub(super) fn from_body_error(ApiError { status, message, .. }: ApiError) -> Self {
        Self(status, json!({ "code": status.as_u16(), "message": message }))
    }

    pub(super) fn from_violation(violation: SchemaViolation, message: &str) -> Self {
        Self(StatusCode::UNPROCESSABLE_ENTITY, json!({ "code": violation as u16, "message": message }))
    }

    pub(super) fn missing_field(name: &str) -> Self {
        Self::from_violation(SchemaViolation::MissingField, &format!("{name} in body is required"))
    }
}

impl From<ApiError> for AlertmanagerError {
    fn from(ApiError { status, message, .. }: ApiError) -> Self {
        Self(status, message.into())
    }
}

impl From<Error> for AlertmanagerError {
    fn from(error: Error) -> Self {
        match error {
            // amtool prints the message only for the status codes in the schema.
            Error::Limit(message) => ApiError::bad_request(message).into(),
            error => ApiError::from(error).into(),
        }
    }
}

impl IntoResponse for AlertmanagerError {
    fn into_response(self) -> Response {
        (self.0, Json(self.1)).into_response()
    }
}

/// Runs `compile` with one memory budget for its regular expressions. Call it off the async threads.
pub(super) fn compile_matchers<T>(compile: impl FnOnce() -> Result<T, String>) -> Result<T, ApiError> {
    with_regex_budget(compile).unwrap_or_else(|error| Err(error.to_string())).map_err(ApiError::bad_request)
}

/// Parses the `filter` parameters, each of which is one matcher with or without quotes.
pub(super) fn parse_filter(context: &RequestContext) -> Result<Vec<LabelMatcher>, String> {
    context.params("filter").map(|text| Ok(LabelMatcher::parse(text)?)).collect()
}
