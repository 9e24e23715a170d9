//! The parts of responses that the APIs share: errors and links to the web UI.

use axum::http::{StatusCode, Uri};
use tricord_api::ApiError;

use crate::error::Error;

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(message) => Self::bad_request(message),
            Error::NotFound(message) => Self::new(StatusCode::NOT_FOUND, message),
            Error::Conflict(message) => Self::new(StatusCode::CONFLICT, message),
            Error::Limit(message) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, message),
            Error::Unavailable(message) => Self::new(StatusCode::SERVICE_UNAVAILABLE, message),
        }
    }
}

/// Returns the URL of the on-call screen, relative to the URI that the browser sent, so that it also works
/// under a reverse proxy's path prefix.
pub(super) fn screen_url(sent_uri: &Uri, query: Option<&str>) -> String {
    let to_root = "../".repeat(sent_uri.path().matches('/').count().saturating_sub(1));
    match query {
        Some(query) => format!("{to_root}ui/on-call?{query}"),
        None => format!("{to_root}ui/on-call"),
    }
}
