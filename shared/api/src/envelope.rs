//! The Prometheus JSON envelope, in which Tricord's own APIs return data and errors.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::InvalidParameter;

/// A successful response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "status", rename = "success")]
pub struct Envelope<T> {
    /// The result.
    pub data: T,
    /// The reasons why the result may be incomplete or unexpected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Hints that do not affect the result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub infos: Vec<String>,
}

impl<T> Envelope<T> {
    /// Wraps a result and its warnings.
    pub fn new(data: T, warnings: Vec<String>) -> Self {
        Self { data, warnings, infos: Vec::new() }
    }
}

impl<T: Serialize> IntoResponse for Envelope<T> {
    fn into_response(self) -> Response {
        ([(header::CACHE_CONTROL, "no-store")], Json(self)).into_response()
    }
}

/// A failed request.
#[derive(Debug, Serialize, JsonSchema, thiserror::Error)]
#[serde(tag = "status", rename = "error")]
#[schemars(rename = "ApiError")]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status.
    #[serde(skip)]
    pub status: StatusCode,
    /// The class of the error, such as `bad_data` or `unavailable`.
    #[serde(rename = "errorType")]
    pub kind: &'static str,
    /// A description of the failure and its remedy.
    #[serde(rename = "error")]
    pub message: String,
}

impl ApiError {
    /// Creates an error of the class that `status` implies.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let kind = match status {
            StatusCode::NOT_FOUND => "not_found",
            StatusCode::CONFLICT => "conflict",
            StatusCode::UNPROCESSABLE_ENTITY => "execution",
            StatusCode::TOO_MANY_REQUESTS => "too_many_requests",
            StatusCode::INTERNAL_SERVER_ERROR => "internal",
            StatusCode::SERVICE_UNAVAILABLE => "unavailable",
            _ => "bad_data",
        };
        Self { status, kind, message: message.into() }
    }

    /// Creates an error with status 400.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }
}

impl From<InvalidParameter> for ApiError {
    fn from(error: InvalidParameter) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<JsonRejection> for ApiError {
    fn from(error: JsonRejection) -> Self {
        Self::bad_request(error.body_text())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}
