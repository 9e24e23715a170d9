//! Maps the engine's error kinds to HTTP status codes.

use tricord_engine::ErrorKind;

/// The HTTP status code of an error in the Prometheus API. The other APIs derive theirs from it.
pub(crate) trait HttpStatus {
    fn status(self) -> u16;
}

impl HttpStatus for ErrorKind {
    fn status(self) -> u16 {
        match self {
            Self::BadData => 400,
            Self::Execution => 422,
            Self::Timeout | Self::Unavailable => 503,
            Self::Canceled => 499,
            Self::NotFound => 404,
            Self::Internal => 500,
        }
    }
}
