//! The crate's error type.

/// An invalid client setting, an unreadable file or a failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HttpError(pub String);

impl From<String> for HttpError {
    fn from(message: String) -> Self {
        Self(message)
    }
}

impl From<HttpError> for String {
    fn from(error: HttpError) -> Self {
        error.0
    }
}
