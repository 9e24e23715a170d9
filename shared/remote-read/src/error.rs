//! The crate's error type.

use std::fmt::Display;

use tricord_model::protobuf::WireError;

/// The reason why decoding stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input cannot be read.
    #[error("{0}")]
    Io(String),
    /// The data is malformed or fails a checksum.
    #[error("corrupt data: {0}")]
    Corrupt(String),
    /// The data has an unknown format.
    #[error("{0}")]
    Unsupported(String),
    /// A response with samples is too large to decompress.
    #[error("remote read response: size exceeds the limit of 1 GiB")]
    TooLarge,
    /// The sink accepts no more series.
    #[error("reading was stopped")]
    Stopped,
}

impl Error {
    #[cold]
    pub(crate) fn corrupt(message: impl Display) -> Self {
        Self::Corrupt(message.to_string())
    }

    /// Prefixes the message with the part of the response that caused the error.
    pub(crate) fn at(self, location: &str) -> Self {
        match self {
            Self::Io(message) => Self::Io(format!("{location}: {message}")),
            Self::Corrupt(message) => Self::Corrupt(format!("{location}: {message}")),
            other => other,
        }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

impl From<WireError> for Error {
    fn from(error: WireError) -> Self {
        Self::corrupt(error)
    }
}
