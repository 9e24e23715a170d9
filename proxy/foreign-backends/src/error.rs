//! The crate's error type.

use std::fmt::Display;

use tricord_model::protobuf::WireError;

/// The reason why a backend has no result for a fragment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The backend is unreachable, has failed, or has sent a malformed response. The member counts as absent.
    #[error("{0}")]
    Unavailable(String),
    /// The backend's API cannot express the fragment. The query fails with status 400.
    #[error("{0}")]
    Unsupported(String),
    /// The query exceeds a limit or cannot be evaluated. The query fails with status 422.
    #[error("{0}")]
    Rejected(String),
}

impl Error {
    pub(crate) fn malformed(reason: impl Display) -> Self {
        Self::Unavailable(format!("malformed response: {reason}"))
    }

    pub(crate) fn invalid_fragment(reason: impl Display) -> Self {
        Self::Unsupported(format!("invalid fragment: {reason}"))
    }
}

impl From<WireError> for Error {
    fn from(error: WireError) -> Self {
        Self::malformed(error)
    }
}
